"""Complete tests that run as programs, because they need their own mount or network namespace."""
