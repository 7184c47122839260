"""Regular expression matching with the same results as `re`, but with a time limit."""
