"""hactl, the operator's command-line tool.

It uses typer, which lets mypy check the arguments and generates the help, and rich, which falls back to plain text on a
pipe. They add a few tenths of a second to each start, so hooks import neither, the daemons and the `dbaccessor` command
use argparse, and a program that would call hactl in a loop should use the control socket.
"""
