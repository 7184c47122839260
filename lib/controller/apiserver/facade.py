"""Defines the methods that agents and clients can call on the API server, and looks up each request's method. Pure.

A facade is a named table of methods, along with who may call them. Errors use Juju's messages and codes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from controller.api import messages
from controller.api.messages import FacadeVersions, RPCError

ONLY_SUPERUSERS = "this requires a superuser, such as admin, or root on a controller"
SUPERUSER = "superuser"


@dataclass(frozen=True)
class Identity:
    """The agent or user that has logged in. Agents have no `access`. `secret_hash` is the hash of the password."""

    tag: str
    display_name: str = ""
    access: str = ""
    secret_hash: str = field(default="", repr=False)

    @property
    def is_agent(self) -> bool:
        return not self.tag.startswith("user-")

    @property
    def is_superuser(self) -> bool:
        return self.access == SUPERUSER


@dataclass(frozen=True)
class Method:
    """One method of a facade. `call` gets the caller's `Session`, and the parameters as the type `takes`.

    If `takes` is Request, `call` gets the whole request instead. If `waits` is true, the method has no timeout: a
    watcher's Next may wait for hours.
    """

    takes: type[Any]
    call: Callable[[Any, Any], Awaitable[object]]
    waits: bool = False


def constant(result: object) -> Method:
    """Return a method that takes no parameters and always returns `result`."""

    async def answer(*_: object) -> object:
        return result

    return Method(messages.Nothing, answer)


@dataclass(frozen=True)
class Facade:
    """A named table of API methods, with flags for who may call them. `superuser` restricts `users` to superusers."""

    name: str
    version: int
    methods: Mapping[str, Method]
    before_login: bool = False
    agents: bool = False
    users: bool = False
    superuser: bool = False

    def serves(self, identity: Identity | None) -> bool:
        """Return whether this identity may use the facade. None is a caller that has not logged in."""
        if identity is None:
            return self.before_login
        if identity.is_agent:
            return self.agents
        return self.users and (identity.is_superuser or not self.superuser)


class Facades:
    def __init__(self, *facades: Facade) -> None:
        self.by_name = {facade.name: facade for facade in facades}

    def versions(self, identity: Identity) -> tuple[FacadeVersions, ...]:
        """Return the facades that this identity may use, with their versions, for its login response."""
        return tuple(
            FacadeVersions(name, (f.version,)) for name, f in sorted(self.by_name.items()) if f.serves(identity)
        )

    def method(self, asked: messages.Request, identity: Identity | None) -> Method:
        """Return the method that a request names. Raises RPCError if there is none, or if `identity` may not use it."""
        facade = self.by_name.get(asked.type)
        if identity is None and (facade is None or not facade.before_login):
            raise RPCError("not logged in: call Admin(3).Login first", messages.UNAUTHORIZED)
        if facade is None or (identity is not None and facade.before_login):
            raise RPCError(f'unknown facade type "{asked.type[:80]}"', messages.NOT_IMPLEMENTED)
        if asked.version != facade.version:
            raise RPCError(f'unknown version ({asked.version}) of interface "{asked.type}"', messages.NOT_IMPLEMENTED)
        if not facade.serves(identity):
            is_user = identity is not None and not identity.is_agent
            reason = (
                ONLY_SUPERUSERS
                if is_user and facade.users
                else f"only {'agents' if is_user else 'users'} may call this"
            )
            raise RPCError(f"permission denied: {reason}", messages.UNAUTHORIZED)
        if asked.request not in facade.methods:
            method_name = f"{asked.type}({asked.version}).{asked.request[:80]}"
            raise RPCError(f"no such request - method {method_name} is not implemented", messages.NOT_IMPLEMENTED)
        return facade.methods[asked.request]
