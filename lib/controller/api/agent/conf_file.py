"""Reads agent.conf, and replaces it as a whole, under a lock.

Other processes can write the file too. So `update` first locks agent.conf.lock, and then reads and changes the file's
current content.

Some machine images write the initial agent.conf again at a reboot, which undoes all later changes. So agentd keeps a
backup of the content with which it last logged in. If agent.conf fails and the backup works, the backup replaces it, so
the backup must also get the addresses and authorities that come after the login.
"""

from __future__ import annotations

import contextlib
import logging
import os
import stat
from collections.abc import Callable, Iterator
from pathlib import Path

import filelock

from controller.api.agent import agent_conf
from controller.api.agent.agent_conf import ENROL, AgentConf, BadAgentConf
from dbaccessor.support import files
from dbaccessor.support.text import reader

log = logging.getLogger(__name__)

_POLL_SECONDS = 0.02


class AgentConfFile:
    """One agent.conf. Its methods do blocking I/O. Run `update` and `keep` in a thread: they also wait for a lock."""

    def __init__(self, path: Path) -> None:
        self.path = path
        # The last parse is cached, because parsing is slow and each address change reads the file several times.
        self._last: AgentConf | None = None

    def read(self) -> AgentConf:
        try:
            text = reader.read(self.path)
        except reader.Unreadable as error:
            raise BadAgentConf(str(error)) from None
        except FileNotFoundError:
            raise BadAgentConf(f"{self.path} does not exist: {ENROL}") from None
        except OSError as error:
            raise BadAgentConf(f"{self.path} cannot be read: {error.strerror}") from error
        last = self._last
        try:
            if last is None or last.text != text:
                last = self._last = agent_conf.parse(text)
            return last
        except BadAgentConf as error:
            raise BadAgentConf(f"{self.path}: {error}") from error

    def last_good(self) -> AgentConf | None:
        """Return the backup of the last agent.conf that worked (see `keep`), or None if it cannot be read."""
        copy = AgentConfFile(self._copy)
        copy._last = self._last  # Usually both files have the same text, and then the copy is not parsed.
        try:
            return copy.read()
        except BadAgentConf:
            return None

    def keep(self) -> None:
        """Back up the file as agent.conf.last-good. Call this once the content has worked. Errors are only logged."""
        try:
            with self._lock(5.0):
                content = self.read().text.encode()
                if not self._copy.is_file() or self._copy.read_bytes() != content:
                    self._replace(self._copy, content)
        except (BadAgentConf, OSError) as error:
            log.warning("cannot copy %s to %s: %s", self.path, self._copy.name, error)

    @property
    def _copy(self) -> Path:
        return self.path.with_name(f"{self.path.name}.last-good")

    def update(
        self, change: Callable[[AgentConf], AgentConf], *, with_backup: bool = False, limit_seconds: float = 5.0
    ) -> tuple[AgentConf, bool]:
        """Replace the content by `change(content)`. Return the result, and whether it differs. Raises BadAgentConf.

        `with_backup` first makes the same change to the backup. A copy of the file would not do: its password may have
        been reverted since the login.
        """
        with self._lock(limit_seconds):
            before = self.read()
            after = change(before)
            if with_backup and (backup := self.last_good()) is not None:
                self._change_backup(backup, (lambda _: after) if backup.text == before.text else change)
            try:
                if after.text == before.text:
                    if stat.S_IMODE(self.path.stat().st_mode) & 0o077:  # The password must be private to the owner.
                        self.path.chmod(0o600)
                    return before, False
                self._replace(self.path.resolve(), after.text.encode())  # For a symbolic link, replace its target.
            except OSError as error:
                raise BadAgentConf(f"{self.path} cannot be written: {error.strerror}") from error
            self._last = after
            return after, True

    def _change_backup(self, before: AgentConf, change: Callable[[AgentConf], AgentConf]) -> None:
        try:
            if (after := change(before)).text != before.text:
                self._replace(self._copy, after.text.encode())
        except (BadAgentConf, OSError) as error:
            log.warning("cannot update %s: %s", self._copy, error)

    @contextlib.contextmanager
    def _lock(self, limit_seconds: float) -> Iterator[None]:
        """Hold the lock. The kernel releases it when its holder ends, so a leftover lock file does not block."""
        path = self.path.with_name(f"{self.path.name}.lock")
        lock = filelock.FileLock(path, mode=0o600, poll_interval=_POLL_SECONDS)
        try:
            lock.acquire(timeout=limit_seconds)
        except filelock.Timeout:
            raise BadAgentConf(f"another process has locked {path} for {limit_seconds:g} s") from None
        except OSError as error:
            raise BadAgentConf(f"{path} cannot be opened: {error.strerror}") from error
        try:
            yield
        finally:
            lock.release()

    def _replace(self, path: Path, content: bytes) -> None:
        owner = self.path.stat()
        # The temporary file has a fixed name. So if a killed process has left one, the next process overwrites it.
        with files.replacing(path, temporary=path.with_name(f".{path.name}.new")) as file:
            if os.geteuid() == 0:
                os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
            file.write(content)
