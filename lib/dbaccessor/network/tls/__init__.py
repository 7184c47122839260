"""Certificates for connections between controllers: their files, their validation, and the signing authority."""
