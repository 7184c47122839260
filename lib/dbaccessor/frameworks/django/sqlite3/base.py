"""The module that Django imports for `"ENGINE": "dbaccessor.frameworks.django.sqlite3"`."""

from dbaccessor.frameworks.django.base import DatabaseWrapper

__all__ = ["DatabaseWrapper"]
