"""Protects the data when units are removed, by keeping the last copy or by reusing their storage volumes."""
