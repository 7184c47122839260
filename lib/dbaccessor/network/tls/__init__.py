"""Certificates between controllers: their files, their checks, and the authority that signs them."""
