"""SQL text and values: tokens, the checks of a statement, rows, and the tables that this package adds."""
