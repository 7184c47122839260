"""Reads agent.conf, and replaces it atomically under a lock.

Other processes can write the file too. So `update` first locks agent.conf.lock, and then reads and changes the file's
current content.

Some machine images rewrite the initial agent.conf on reboot, which undoes all later changes. agentd therefore keeps a
backup of the content that it last logged in with. If agent.conf fails and the backup works, the backup replaces it, so
addresses and CA certificates that arrive after the login must be written to the backup too.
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
    """One agent.conf, with blocking I/O. Run `update` and `save_last_good` in a thread: they also wait for a lock."""

    def __init__(self, path: Path) -> None:
        self.path = path
        # The last parse is cached, because parsing is slow and each address change reads the file several times.
        self._cached: AgentConf | None = None

    def read(self) -> AgentConf:
        try:
            text = reader.read(self.path)
        except reader.Unreadable as error:
            raise BadAgentConf(str(error)) from None
        except FileNotFoundError:
            raise BadAgentConf(f"{self.path} does not exist: {ENROL}") from None
        except OSError as error:
            raise BadAgentConf(f"{self.path} cannot be read: {error.strerror}") from error
        conf = self._cached
        try:
            if conf is None or conf.text != text:
                conf = self._cached = agent_conf.parse(text)
            return conf
        except BadAgentConf as error:
            raise BadAgentConf(f"{self.path}: {error}") from error

    def last_good(self) -> AgentConf | None:
        """Return the backup of the last agent.conf that worked (see `save_last_good`), or None if it cannot be read."""
        backup_file = AgentConfFile(self._backup_path)
        backup_file._cached = self._cached  # The texts usually match, which saves parsing the backup.
        try:
            return backup_file.read()
        except BadAgentConf:
            return None

    def save_last_good(self) -> None:
        """Back up the file as agent.conf.last-good. Call this once the content has worked. Errors are only logged."""
        try:
            with self._lock(5.0):
                content = self.read().text.encode()
                if not self._backup_path.is_file() or self._backup_path.read_bytes() != content:
                    self._replace(self._backup_path, content)
        except (BadAgentConf, OSError) as error:
            log.warning("cannot copy %s to %s: %s", self.path, self._backup_path.name, error)

    @property
    def _backup_path(self) -> Path:
        return self.path.with_name(f"{self.path.name}.last-good")

    def update(
        self, change: Callable[[AgentConf], AgentConf], *, with_backup: bool = False, limit_seconds: float = 5.0
    ) -> tuple[AgentConf, bool]:
        """Replace the content with `change(content)`. Return the result and whether it changed. Raises BadAgentConf.

        With `with_backup`, the same change is first applied to the backup. Simply copying the file would be wrong,
        because its password may have been reverted since the login.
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
            self._cached = after
            return after, True

    def _change_backup(self, before: AgentConf, change: Callable[[AgentConf], AgentConf]) -> None:
        try:
            if (after := change(before)).text != before.text:
                self._replace(self._backup_path, after.text.encode())
        except (BadAgentConf, OSError) as error:
            log.warning("cannot update %s: %s", self._backup_path, error)

    @contextlib.contextmanager
    def _lock(self, limit_seconds: float) -> Iterator[None]:
        """Hold the lock. The kernel releases it when its holder exits, so a leftover lock file does not block."""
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
        # The temporary file has a fixed name, so one left behind by a killed process is overwritten by the next.
        with files.replacing(path, temporary=path.with_name(f".{path.name}.new")) as file:
            if os.geteuid() == 0:
                os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
            file.write(content)
