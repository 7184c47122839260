"""The programs that run on top of the database: controllerd on each controller, agentd on each machine, and hactl."""

from dbaccessor import __version__

__all__ = ["__version__"]
