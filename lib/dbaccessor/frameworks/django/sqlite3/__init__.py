"""The Django backend under a name that ends in `sqlite3`, for projects that choose their SQL by the ENGINE setting."""
