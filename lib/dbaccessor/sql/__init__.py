"""SQL text and values: tokenizing, statement checks, result rows, and this package's internal tables."""
