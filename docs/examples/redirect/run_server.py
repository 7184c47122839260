"""run_server.py: runs an installed command, with its database on the cluster.

Replace `gunicorn` below with the command's name, and pass the command's arguments:

    python run_server.py --workers 2 wiki:app

The redirection doesn't apply to other programs that the command starts.
"""

import sys
from importlib import metadata

import dbaccessor.sqlite3

dbaccessor.sqlite3.redirect("wiki.db", directory="data", address="127.0.0.1")
if __name__ == "__main__":
    (command,) = metadata.entry_points(group="console_scripts", name="gunicorn")
    sys.exit(command.load()())
