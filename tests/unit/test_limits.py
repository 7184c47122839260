"""Each limit in docs/reference/limits.md that needs no node is accepted at its value, and rejected just above it.

tests/functional/dbaccessor/dbapi/test_limits.py covers the database's limits. The numbers are written out, as in the
manual.
"""

import asyncio
import base64
import io
import resource
import tempfile
import zipfile
import zlib
from pathlib import Path

import msgspec
import pytest
import websockets

from clusters.apiserver import serving
from controller.api import passwords, registration
from controller.api.client import store
from controller.api.limits import Limits
from controller.hactl.verbs import sql as hactl_sql
from controller.plugins import wheels
from controller.unit import unix_http
from dbaccessor import errors, schema
from dbaccessor.backup import archive
from dbaccessor.cli import sql as dbaccessor_sql
from dbaccessor.sql import sql_script
from dbaccessor.support.text import reader
from fakes import lease_managers
from samples import wheel_files

MIB = 1 << 20


@pytest.mark.parametrize(
    ("name", "start", "read", "limit"),
    [
        ("controller.conf", "", reader.read, MIB),
        pytest.param(
            store.CONTROLLERS,
            "{}",
            lambda path: store.Store(path.parent).controllers(),
            16 * MIB,
            marks=pytest.mark.long,
        ),
        pytest.param(
            "0001-a.sql", "SELECT 1;", lambda path: schema.load(path.parent), 64 * MIB, marks=pytest.mark.long
        ),
    ],
)
def test_a_file_is_read_up_to_its_limit(tmp_path, name, start, read, limit):
    (tmp_path / name).write_text(start.ljust(limit))
    assert read(tmp_path / name) is not None

    (tmp_path / name).write_text(start.ljust(limit + 1))
    with pytest.raises((reader.Unreadable, store.StoreError), match=f"larger than {limit} bytes"):
        read(tmp_path / name)


@pytest.mark.parametrize(
    ("command", "limit"), [(hactl_sql, 4 * MIB), pytest.param(dbaccessor_sql, 256 * MIB, marks=pytest.mark.long)]
)
def test_a_statement_on_stdin_is_read_up_to_its_limit(command, limit):
    def lengths(size):
        most = command._MAX_STATEMENT_CHARACTERS
        lines = reader.lines(io.BytesIO(b"SELECT '".ljust(size - 2) + b"';"), "stdin", most)
        return [len(text) for text in sql_script.statements(lines, most)]

    assert lengths(limit) == [limit]
    with pytest.raises(reader.Unreadable, match=f"more than {limit} characters"):
        lengths(limit + 1)


def test_a_request_to_the_control_socket_has_up_to_4_mib():
    routes = {("POST", "/size"): lambda body: (200, "text/plain", b"%d" % len(body))}
    with tempfile.TemporaryDirectory(prefix="socket-") as folder, unix_http.serving(Path(folder) / "s", routes):
        assert unix_http.request(Path(folder) / "s", "POST", "/size", bytes(4 * MIB)) == (200, b"4194304")
        assert unix_http.request(Path(folder) / "s", "POST", "/size", bytes(4 * MIB + 1))[0] == 413


def test_a_password_has_up_to_1024_characters():
    assert passwords.matches("é" * 1024, passwords.hash_password("é" * 1024))
    with pytest.raises(passwords.InvalidPassword, match="1024"):
        passwords.hash_password("é" * 1025)


def test_a_registration_string_has_up_to_65536_characters_and_1_mib_unpacked():
    content = registration.Registration(
        user="u", secret="s", controller_name="n", controller_uuid="i", ca_cert="c", addresses=()
    )

    def text(unpacked):
        packed = zlib.compress(msgspec.json.encode(content).ljust(unpacked))
        return "hac1_" + base64.urlsafe_b64encode(packed + bytes(-len(packed) % 3)).decode()

    assert registration.parse(text(MIB).ljust(65536, "A")) == content
    for wrong in (text(MIB).ljust(65537, "A"), text(MIB + 1)):
        with pytest.raises(registration.BadRegistration):
            registration.parse(wrong)


@pytest.mark.long
def test_wheels_have_up_to_32_mib_and_256_mib_unpacked(tmp_path):
    def wheel(size, compression):
        path = wheel_files.wheel(tmp_path, "a", "1", {})
        with zipfile.ZipFile(path, "a", compression) as file:
            file.writestr("a.bin", bytes(size))
        return path

    assert len(wheels.read(wheel(32 * MIB - 1024, zipfile.ZIP_STORED))) == 1
    with pytest.raises(errors.Refused, match="more than 32 MiB"):
        wheels.read(wheel(32 * MIB, zipfile.ZIP_STORED))
    wheels.unpack([wheel(256 * MIB - 1024, zipfile.ZIP_DEFLATED).read_bytes()], tmp_path / "out")
    assert (tmp_path / "out" / "a.bin").stat().st_size == 256 * MIB - 1024
    with pytest.raises(errors.Refused, match="more than 256 MiB"):
        wheels.unpack([wheel(256 * MIB, zipfile.ZIP_DEFLATED).read_bytes()], tmp_path / "more")


@pytest.mark.long
def test_the_manifest_of_a_backup_has_up_to_16_mib(tmp_path):
    def unpack(size):
        fields = {"version": "1", "dqlite_version": "1", "controller_id": "0", "cluster_uuid": "u"}
        manifest = archive.Manifest(made="x" * size, epoch=archive.Epoch(1, "aa"), **fields)
        (tmp_path / "a.tar").write_bytes(archive.ending(manifest))
        return archive.unpack(tmp_path / "a.tar", None)[0]

    assert len(unpack(16 * MIB - 1024).made) == 16 * MIB - 1024
    with pytest.raises(archive.BadArchive, match="manifest"):
        unpack(16 * MIB)


@pytest.mark.long
def test_16384_workers_can_wait_for_a_lease():
    async def story(a, b):
        await a.manager.claim(lease_managers.KEY, lease_managers.DURATION)
        waiting = [asyncio.create_task(b.manager.wait_until_free(lease_managers.KEY)) for _ in range(16384)]
        await asyncio.sleep(1)
        with pytest.raises(errors.Refused, match="16384 callers are already waiting"):
            await b.manager.wait_until_free(lease_managers.KEY)
        assert not any(task.done() for task in waiting)
        for task in waiting:
            task.cancel()

    lease_managers.play(2, story)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_api_takes_4000_connections(tmp_path):
    async def play():
        async with serving(tmp_path, Limits(silence_seconds=900)) as served:
            served.fakes.agents.give("machine-0", "secret")
            inside = [await served.enter("machine-0", "secret") for _ in range(4000)]
            with pytest.raises((OSError, websockets.WebSocketException)):
                await served.connect()
            assert served.server.report()["refused"] == {"too-many": 1}
            await inside[0].call("Pinger", 1, "Ping")
            await asyncio.gather(*(connection.close() for connection in inside))

    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(before[0], 9000), before[1]))
    try:
        asyncio.run(play())
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
