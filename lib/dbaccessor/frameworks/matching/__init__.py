"""Regular expressions with the results of `re`, and with a time limit."""
