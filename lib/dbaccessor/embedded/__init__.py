"""A member that a program starts with one call, and that runs until the program exits."""
