"""Two ways to take the `main` database through a cluster's lifecycle: bare nodes (fast) and full members."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import dbaccessor
from clusters.dqlite_nodes import InProcess, until
from clusters.embedded_members import Members
from dbaccessor import dbapi, errors
from dbaccessor.backup import archive, restoring, sqlite_files, streaming
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import entry_point
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.leader_check import AsyncLeaderCheck
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.file_format import Listing
from dbaccessor.epoch import Epoch

Rows = list[tuple[object, ...]]
_SECONDS = 30.0
_LATENCY_MS = 50
_MAX_FILLING = 20_000
_MANIFEST = archive.Manifest(
    made="", version="", dqlite_version="", controller_id="0", cluster_uuid="c", epoch=Epoch(0, "")
)


def _until_snapshot(directory: Path) -> Iterator[int]:
    """Yield numbers for small writes until the node has a snapshot that covers its current log."""
    last = disk_log.last_entry_on_disk(directory)
    assert last is not None
    for number in range(1, _MAX_FILLING):
        if number % 50 == 0 and Listing.of(directory).snapshot[1] > last.index:
            return
        yield number
    raise AssertionError(f"{directory} has no new snapshot")


class Nodes:
    """Nodes in this process. `write` and `read` return None if SQLite rejects the statement."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._runner = asyncio.Runner()
        self._nodes = InProcess(folder)
        self._open = contextlib.ExitStack()
        self._restores = 0

    def close(self) -> None:
        self._stop()
        self._runner.close()

    def _stop(self) -> None:
        self._open.close()
        self._runner.run(asyncio.sleep(0))
        self._nodes.close()

    def _start(self) -> None:
        self._nodes.start(0, latency_ms=_LATENCY_MS)
        confirmer = self._open.enter_context(contextlib.closing(AsyncLeaderCheck(self._nodes)))
        self._database = self._open.enter_context(contextlib.closing(Database(self._nodes, "main", confirmer)))

    def write(self, sql: str, values: Any = ()) -> Rows | None:
        with contextlib.suppress(errors.Refused):
            self._runner.run(self._database.execute(sql, values, deadline_seconds=_SECONDS))
            return []
        return None

    def read(self, sql: str) -> Rows | None:
        with contextlib.suppress(errors.Refused):
            return list(self._runner.run(self._database.read(sql, deadline_seconds=_SECONDS)).rows)
        return None

    def import_file(self, file: Path) -> None:
        self.restore(sqlite_files.to_backup(file, "main", _MANIFEST, self._folder))

    def snapshot(self) -> None:
        async def fill() -> None:
            async with self._nodes.connect(0, _SECONDS) as connection:
                await connection.open_database("controller")
                for number in _until_snapshot(self._nodes.directory(0)):
                    await connection.set_application_id(number)

        self._runner.run(fill())

    def restart(self) -> None:
        self._stop()
        self._start()

    def join(self) -> None:
        """Let two nodes join, and stop the first."""
        for index in (1, 2):
            self._nodes.start(index, latency_ms=_LATENCY_MS)
            self._runner.run(self._nodes.join(index))
        self._runner.run(self._nodes.wait_for_equal_logs())
        self._nodes.stop(0)

    def back_up(self, file: Path) -> None:
        async def changed(*_: object) -> None:
            raise errors.NotReady("the leader has changed")

        async def attempt() -> object:
            leader, names = await self._nodes.wait_for_leader(), ["controller", "main"]
            dialer: Any = SimpleNamespace(caller=SimpleNamespace(name=self._nodes.name(leader)), open_stream=changed)
            parts = streaming.stream(self._nodes, dialer, self._nodes.directory(leader), names, names, _MANIFEST)
            return await streaming.to_file(file, parts)

        self._runner.run(until(attempt, "a backup", _SECONDS))

    def restore(self, file: Path) -> None:
        self._stop()
        self._restores += 1
        (state := self._folder / f"state-{self._restores}").mkdir()
        with force_new_cluster.owning([state]):
            done = restoring.restore(file, state, put_aside=False, new_cluster=False, force=False, progress=print)
        self._nodes = InProcess(state)
        self._nodes.ids[0] = done.identity.dqlite_id
        (state / "dqlite").rename(self._nodes.directory(0))
        self._start()

    def export(self, file: Path) -> None:
        self.back_up(self._folder / "export.tar")
        archive.unpack(self._folder / "export.tar", self._folder, only="main")[1]["main"].rename(file)
        sqlite_files.make_plain(file)


class Services:
    """Three members in separate processes, used through the DB-API and the `dbaccessor` command."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._members = Members(folder, block=83)

    def close(self) -> None:
        self._members.__exit__()

    def _command(self, verb: str, member: int, *words: object) -> None:
        assert entry_point.main([verb, str(self._folder / str(member)), *map(str, words)]) == 0

    def _start(self) -> None:
        self._members.form(imports=["dbaccessor.frameworks.dialect"], network_latency_ms=200)
        self._connection = self._members.connect(foreign_keys=True, wait_seconds=_SECONDS)

    def _stop(self) -> None:
        dbaccessor.close_all()
        self._members.kill(*self._members.processes)

    def write(self, sql: str, values: Any = ()) -> Rows | None:
        for _ in range(5):
            try:
                with self._connection.transaction():
                    return [tuple(row) for row in self._connection.execute(sql, values)]
            except dbapi.Unavailable:
                self._connection.rollback()
            except dbapi.CommitInDoubt:
                raise
            except dbapi.Error:
                return None
        raise AssertionError(f"no leader has run {sql}")

    read = write

    def import_file(self, file: Path) -> None:
        self._command("import", 0, file, "--member", self._members.addresses[0])
        self._start()

    def snapshot(self) -> None:
        ((version,),) = self._connection.execute("PRAGMA user_version")
        pending = [_until_snapshot(self._folder / str(member) / "dqlite") for member in range(3)]
        while numbers := [number for each in pending if (number := next(each, 0))]:
            self.write(f"PRAGMA user_version = {numbers[0]}")
        self.write(f"PRAGMA user_version = {version}")

    def restart(self) -> None:
        self._stop()
        self._start()
        assert not list(self._folder.glob("?/aside/*"))

    def join(self) -> None:
        """Wipe each member's disk in turn, and let it rejoin."""
        for member in range(3):
            self._wait_until_healthy()
            self._members.kill(member)
            shutil.rmtree(self._folder / str(member))
            self._members.start(member, imports=["dbaccessor.frameworks.dialect"], network_latency_ms=200)
            self._members.wait_until_it_says(member, "ready")
        self._wait_until_healthy()

    def _wait_until_healthy(self) -> None:
        deadline = time.monotonic() + 2 * _SECONDS
        while any(entry_point.main(["status", str(self._folder / str(member))]) for member in range(3)):
            assert time.monotonic() < deadline, "the cluster is not healthy"
            time.sleep(0.5)

    def back_up(self, file: Path) -> None:
        self._command("backup", 1, file)

    def restore(self, file: Path) -> None:
        self._stop()
        self._command("restore", 2, file, "--put-aside", "--force")  # The other members may start first.
        self._start()

    def export(self, file: Path) -> None:
        self._command("export", 0, file)
