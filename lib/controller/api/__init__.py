"""The client side of the API, for agents and clients. Programs should import from this package."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from controller.api.client.client import Client, ClientError, NotNow, Unavailable
    from controller.api.client.entries import Account, Entry
    from controller.api.client.store import Store, StoreError
    from controller.api.connection import ConnectionEnded, TooLate
    from controller.api.messages import RequestFailed

__all__ = [
    "Account",
    "Client",
    "ClientError",
    "ConnectionEnded",
    "Entry",
    "NotNow",
    "RequestFailed",
    "Store",
    "StoreError",
    "TooLate",
    "Unavailable",
]


def __getattr__(name: str) -> object:
    """Load the client on first use, because hooks and agents import this package too."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module_names = ("messages", "connection", "client.entries", "client.store", "client.client")
    modules = (importlib.import_module(f"{__name__}.{module_name}") for module_name in module_names)
    return next(getattr(module, name) for module in modules if hasattr(module, name))
