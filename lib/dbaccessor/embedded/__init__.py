"""A member that a program starts with one call, and that runs in a process of its own.

In the program, which is the member's user: `clusters`, `keeper`, `launching` and `exiting`. In the member's process:
`launcher`, `member`, `users` and `founding`. The two sides exchange `messages`.
"""

DEFAULT_DATABASE = "main"
