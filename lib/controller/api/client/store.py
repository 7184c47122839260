"""Stores what a client knows about clusters, in files that all of a user's commands share.

controllers.yaml and accounts.yaml are in a per-user directory, together with the lock file that guards both. To change
a file, a command takes the lock, reads the *current* content, changes only its own part, and replaces the whole file.
Concurrent commands therefore do not undo each other's changes. Readers need no lock: they see either the old file or
the new one.
"""

from __future__ import annotations

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import filelock
import platformdirs
from msgspec.structs import replace

from controller.api.client import entries
from controller.api.client.entries import Account, Content, Entry
from controller.api.messages import Servers
from dbaccessor.epoch import Epoch
from dbaccessor.support import files
from dbaccessor.support.text import reader

ENVIRONMENT = "HA_CONTROLLER_DATA"
CONTROLLERS = "controllers.yaml"
ACCOUNTS = "accounts.yaml"
LOCK = "store.lock"
# This directory has one cookie file per controller. Our client does not use these files, but python-libjuju does not
# start without one.
COOKIES = "cookies"

REGISTER = "run `hactl registration` as root on a controller machine, then `hactl register` here"

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,99}")

_MAX_BYTES = 16 << 20
_LOCK_SECONDS = 15.0
_POLL_SECONDS = 0.03


class StoreError(Exception):
    """The store rejected the operation and is unchanged. The message includes the remedy."""


class Unknown(StoreError):
    """The store has no controller with this name."""


@dataclass(frozen=True)
class Known:
    """A cluster in the store: its local name, its entry, and the user's account, if there is one."""

    name: str
    entry: Entry
    account: Account | None


def default_directory() -> Path:
    """Return the store's directory: $HA_CONTROLLER_DATA, or else ha-controller in the user's data directory."""
    override = os.environ.get(ENVIRONMENT)
    return Path(override) if override else Path(platformdirs.user_data_dir("ha-controller"))


class Store:
    """A client's controllers.yaml and accounts.yaml. A write waits up to `lock_seconds` for another process's lock."""

    def __init__(self, directory: str | os.PathLike[str] | None = None, *, lock_seconds: float = _LOCK_SECONDS) -> None:
        self.directory = Path(directory) if directory else default_directory()
        self._lock_seconds = lock_seconds

    def controllers(self) -> Content[Entry]:
        """Return the current content of controllers.yaml. Raises StoreError."""
        return self._read(CONTROLLERS, Entry)

    def accounts(self) -> Content[Account]:
        """Return the current content of accounts.yaml. Raises StoreError."""
        return self._read(ACCOUNTS, Account)

    def find(self, name: str | None = None) -> Known:
        """Return the controller with this name, or the current one. Raises Unknown, which lists the known names."""
        controllers = self.controllers()
        selected_name = name or controllers.current
        if selected_name in controllers.entries:
            return Known(selected_name, controllers.entries[selected_name], self.accounts().entries.get(selected_name))
        problem = (
            f"controller {selected_name} not found in {self.directory}"
            if selected_name
            else "no controller is selected"
        )
        if not controllers.entries:
            raise Unknown(f"{problem}, because you have not registered: {REGISTER}")
        raise Unknown(
            f"{problem}; known controllers: {', '.join(sorted(controllers.entries))}; run `hactl switch NAME`"
        )

    def add(self, name: str, entry: Entry, account: Account, *, forget_other: bool = False) -> None:
        """Add or update a cluster, and make it the current one. Raises StoreError as `require_free` does."""
        with self._locked():
            self.require_free(name, entry.uuid, forget_other=forget_other)
            controllers, accounts = self.controllers(), self.accounts()
            existing = controllers.entries.get(name)
            if existing is not None and existing.uuid != entry.uuid:
                existing = None
            # Write the account first. If this process dies between the two writes, an account without a controller does
            # no harm. A controller without an account would make the next command ask for a password.
            self._write(ACCOUNTS, accounts, replace(accounts, entries={**accounts.entries, name: account}))
            new_entry = replace(entry, extra={**(existing.extra if existing else {}), **entry.extra})
            updated = replace(controllers, entries={**controllers.entries, name: new_entry}, current=name)
            self._make_cookies(name)
            self._write(CONTROLLERS, controllers, updated)

    def require_free(self, name: str, uuid: str, *, forget_other: bool = False) -> None:
        """Raise StoreError if the name is invalid or taken, or if the store has this cluster under another name.

        With `forget_other`, a name that belongs to another cluster counts as free.
        """
        if not _NAME.fullmatch(name):
            raise StoreError(
                f"{name!r} is not a valid name: use up to 100 letters, digits and ._@-, starting with a letter or digit"
            )
        for existing_name, entry in self.controllers().entries.items():
            if existing_name == name and entry.uuid != uuid and not forget_other:
                raise StoreError(
                    f"{name} is already the name of another cluster ({entry.uuid}): choose a different name with "
                    "--name, or overwrite that entry with --replace"
                )
            if existing_name != name and entry.uuid == uuid:
                raise StoreError(f"this cluster is already stored as {existing_name}: use that name")

    def require_writable(self) -> None:
        """Raise StoreError if the store cannot be written. Call this before you use up a one-time secret."""
        with self._locked():
            fd, temporary = tempfile.mkstemp(prefix=f".{CONTROLLERS}.", dir=self.directory)
            os.close(fd)
            Path(temporary).unlink()

    def remember_login(
        self, name: str, uuid: str, servers: Servers, connected: str, epoch: Epoch | None = None, **details: str
    ) -> bool:
        """Update a cluster's entry after a login (see `entries.after_login`). Return whether the file changed.

        Another command may have changed the file during the login. The file is therefore left alone if this name no
        longer refers to the cluster `uuid`, or if it has a newer epoch for that cluster.
        """

        def change(controllers: Content[Entry]) -> Content[Entry]:
            existing = controllers.entries.get(name)
            if (
                existing is None
                or existing.uuid != uuid
                or (epoch is not None and epoch.number < existing.epoch.number)
            ):
                return controllers
            new_entry = entries.after_login(existing, servers, connected, epoch, **details)
            return replace(controllers, entries={**controllers.entries, name: new_entry})

        # Most logins do not change the file, so check that first, without the lock.
        current = self.controllers()
        if change(current) == current:
            return False
        with self._locked():
            current = self.controllers()
            return self._write(CONTROLLERS, current, change(current))

    def set_account(self, name: str, account: Account | None) -> bool:
        """Store the account for controller `name`; None removes it. Return whether the file changed. Raises Unknown."""
        with self._locked():
            self.find(name)
            accounts = self.accounts()
            others = {n: a for n, a in accounts.entries.items() if n != name}
            entries = others if account is None else {**others, name: account}
            return self._write(ACCOUNTS, accounts, replace(accounts, entries=entries))

    def switch(self, name: str) -> str:
        """Make a controller the current one, and return the previous one. Raises Unknown."""
        with self._locked():
            self.find(name)
            controllers = self.controllers()
            self._write(CONTROLLERS, controllers, replace(controllers, current=name))
            return controllers.current

    def _read[T: (Entry, Account)](self, name: str, kind: type[T]) -> Content[T]:
        path = self.directory / name
        try:
            return entries.parse(reader.read(path, _MAX_BYTES), kind)
        except FileNotFoundError:
            return Content()
        except reader.Unreadable as error:
            raise StoreError(str(error)) from None
        except OSError as error:
            raise StoreError(f"{path} cannot be read: {error}") from error
        except entries.BadStore as error:
            raise StoreError(f"{path} is not valid: {error}; fix the file or move it elsewhere") from error

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        try:
            self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock = filelock.FileLock(self.directory / LOCK, mode=0o600, poll_interval=_POLL_SECONDS)
            with lock.acquire(timeout=self._lock_seconds):
                yield
        except filelock.Timeout as error:
            raise StoreError(
                f"another command has locked {self.directory / LOCK} for more than {self._lock_seconds:g} s; "
                "nothing was changed"
            ) from error
        except OSError as error:
            raise StoreError(f"{self.directory} cannot be updated: {error}") from error

    def _make_cookies(self, name: str) -> None:
        path = self.directory / COOKIES / f"{name}.json"
        path.parent.mkdir(mode=0o700, exist_ok=True)
        if not path.exists():
            path.touch(mode=0o600)
            path.write_text("[]\n")

    def _write[T: (Entry, Account)](self, name: str, before: Content[T], after: Content[T]) -> bool:
        return before != after and files.replace(self.directory / name, entries.render(after).encode())
