"""File, text, decoding and signal utilities that every layer uses, and that do not depend on Dqlite."""
