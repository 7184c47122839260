"""Stores the users who may log in, in the controller database's api_user and api_registration tables.

A new cluster has one user, admin. A user sets the first password by registering with a one-time secret.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from controller.api import passwords
from controller.apiserver.facade import SUPERUSER
from controller.transactor import Transactor, run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.dqlite.protocol.results import Rows

NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9.+-]{0,250}")
# The names of related applications' users. Operators cannot choose them: only the charm adds and removes these users.
APPLICATION: Final = re.compile(NAME.pattern + "@relation")
_COLUMNS: Final = "name, display_name, access, password_hash, created, disabled"
_ADD: Final = (
    f"INSERT INTO api_user ({_COLUMNS}) VALUES (?, ?, ?, ?, strftime('%Y-%m-%dT%H:%M:%SZ', 'now'), 0)"
    " ON CONFLICT DO NOTHING"
)


@dataclass(frozen=True)
class User:
    """One user. `password_hash` is None until the user has registered."""

    name: str
    display_name: str
    access: str
    password_hash: str | None
    created: str
    disabled: bool = False

    @property
    def shown(self) -> dict[str, str]:
        """The fields that may be shown to operators, which exclude the password hash."""
        state = "disabled" if self.disabled else "not registered" if self.password_hash is None else "registered"
        return {"name": self.name, "access": self.access, "state": state, "created": self.created}


class UserStore:
    """The users of one cluster. Registrations expire by the wall clock, so any controller can check them.

    `on_password` is called with the name of each user who has set a password.
    """

    def __init__(self, database: Transactor, on_password: Callable[[str], None] = lambda _: None) -> None:
        self._database = database
        self._on_password = on_password

    async def user(self, name: str) -> User | None:
        return await self._database.run(lambda tx: _find(tx, name), read_only=True)

    async def users(self) -> tuple[User, ...]:
        return await self._database.run(_list_users, read_only=True)

    async def listed(self) -> list[dict[str, str]]:
        return [user.shown for user in await self.users()]

    async def add(self, user: str, access: str, secret_hash: str, valid_seconds: int) -> None:
        """Add a user. If the user exists but has no password yet, replace the registration secret. Raises Refused."""
        if NAME.fullmatch(user) is None:
            raise errors.Refused(
                f"{user!r} is not a valid user name: use up to 251 letters, digits and .+-, starting with a "
                "letter or digit"
            )
        expires = int(time.time()) + valid_seconds

        async def change(tx: Transaction) -> None:
            await tx.execute(_ADD, (user, user, access, None))
            existing = await _require(tx, user)
            if existing.access != access or existing.disabled or existing.password_hash is not None:
                raise errors.Refused(f"user {user} already exists")
            await _open_registration(tx, user, secret_hash, expires)

        await run_idempotent(self._database, change)

    async def add_application(self, user: str, password: str) -> dict[str, str]:
        """Add a related application's user, already registered. An existing user is left unchanged. Raises Refused."""
        if APPLICATION.fullmatch(user) is None:
            raise errors.Refused(f"{user!r} is not a valid application user name, such as wordpress@relation")
        try:
            password_hash = await asyncio.to_thread(passwords.hash_password, password)
        except passwords.InvalidPassword as error:
            raise errors.Refused(str(error)) from error

        async def change(tx: Transaction) -> User:
            await tx.execute(_ADD, (user, user, "login", password_hash))
            return await _require(tx, user)

        return (await run_idempotent(self._database, change)).shown

    async def disable(self, user: str, disabled: bool = True) -> dict[str, str]:
        """Disable a user and delete the user's open registration, or enable the user again. Raises Refused."""

        async def change(tx: Transaction) -> User:
            existing = await _require(tx, user)
            if disabled:
                await _require_other_superuser(tx, existing)
            await tx.execute("UPDATE api_user SET disabled = ? WHERE name = ?", (int(disabled), user))
            if disabled:
                await tx.execute("DELETE FROM api_registration WHERE name = ?", (user,))
            return replace(existing, disabled=disabled)

        return (await run_idempotent(self._database, change)).shown

    async def remove(self, user: str) -> dict[str, str]:
        """Remove a user. Raises Refused for the last superuser."""
        existing = await self._database.run(lambda tx: _require(tx, user), read_only=True)

        async def change(tx: Transaction) -> None:
            if (current := await _find(tx, user)) is not None:
                await _require_other_superuser(tx, current)
            await tx.execute("DELETE FROM api_registration WHERE name = ?", (user,))
            await tx.execute("DELETE FROM api_user WHERE name = ?", (user,))

        await run_idempotent(self._database, change)
        return {**existing.shown, "state": "removed"}

    async def set_password_hash(self, name: str, hash: str, *, instead_of: str) -> bool:
        """Replace the stored hash `instead_of` with `hash`, and return whether the database now has `hash`.

        If the database has neither hash, the password was changed in the meantime, and nothing is written. This method
        is idempotent. Raises Refused for an application's user.
        """
        _refuse_application(name)

        async def change(tx: Transaction) -> bool:
            user = await _find(tx, name)
            if user is None or user.disabled or user.password_hash not in (instead_of, hash):
                return False
            await _write_password_hash(tx, name, hash)
            return True

        if is_set := await run_idempotent(self._database, change):
            self._on_password(name)
        return is_set

    async def open_registration(self, name: str, secret_hash: str, valid_seconds: int) -> None:
        """Let this user set a password once, with this secret. Earlier secrets become invalid. Raises Refused."""
        _refuse_application(name)
        expires = int(time.time()) + valid_seconds

        async def change(tx: Transaction) -> None:
            if (await _require(tx, name)).disabled:
                raise errors.Refused(f"user {name} is disabled: run `hactl enable-user {name}`")
            await _open_registration(tx, name, secret_hash, expires)

        await run_idempotent(self._database, change)

    async def register(self, name: str, secret_hash: str, password_hash: str) -> bool:
        """If the registration secret is valid, set the password and use up the secret. Return whether it succeeded."""

        async def change(tx: Transaction) -> bool:
            user = await _find(tx, name)
            if user is None or user.disabled:
                return False
            # Each hash has its own salt. So if this hash is stored already, an earlier attempt of this call succeeded.
            if user.password_hash == password_hash:
                return True
            rows = await tx.query("SELECT secret_hash, expires FROM api_registration WHERE name = ?", (name,))
            if not rows or rows[0]["secret_hash"] != secret_hash or rows[0]["expires"] <= time.time():
                return False
            await tx.execute("DELETE FROM api_registration WHERE name = ?", (name,))
            await _write_password_hash(tx, name, password_hash)
            return True

        if is_set := await run_idempotent(self._database, change):
            self._on_password(name)
        return is_set


async def _list_users(tx: Transaction) -> tuple[User, ...]:
    return _parse_users(await tx.query(f"SELECT {_COLUMNS} FROM api_user ORDER BY name"))


async def _find(tx: Transaction, name: str) -> User | None:
    users = _parse_users(await tx.query(f"SELECT {_COLUMNS} FROM api_user WHERE name = ?", (name,)))
    return users[0] if users else None


async def _require(tx: Transaction, name: str) -> User:
    """Return the user with this name. If there is none, raise Refused with a list of the existing users."""
    if (user := await _find(tx, name)) is None:
        raise errors.Refused(
            f"there is no user {name}; existing users: {', '.join(u.name for u in await _list_users(tx))}"
        )
    return user


def _refuse_application(name: str) -> None:
    """Raise Refused for a related application's user. Its password is in a Juju secret, so it must not change here."""
    if APPLICATION.fullmatch(name) is not None:
        raise errors.Refused(
            f"the password for {name} is stored in its application's Juju secret: to replace it, run "
            "`juju remove-relation`, then `juju integrate`"
        )


async def _require_other_superuser(tx: Transaction, user: User) -> None:
    superusers = [other.name for other in await _list_users(tx) if other.access == SUPERUSER and not other.disabled]
    if superusers == [user.name]:
        raise errors.Refused(f"{user.name} is the last superuser: first run `hactl add-user NAME --superuser`")


async def _open_registration(tx: Transaction, name: str, secret_hash: str, expires: int) -> None:
    await tx.execute(
        "INSERT INTO api_registration (name, secret_hash, expires) VALUES (?, ?, ?) ON CONFLICT (name)"
        " DO UPDATE SET secret_hash = excluded.secret_hash, expires = excluded.expires",
        (name, secret_hash, expires),
    )


async def _write_password_hash(tx: Transaction, name: str, password_hash: str) -> None:
    await tx.execute("UPDATE api_user SET password_hash = ? WHERE name = ?", (password_hash, name))


def _parse_users(result: Rows) -> tuple[User, ...]:
    return tuple(
        User(str(name), str(display), str(access), None if hash_ is None else str(hash_), str(created), bool(disabled))
        for name, display, access, hash_, created, disabled in result.rows
    )
