"""The transfer of a backup file between two controllers, over a real socket."""

import asyncio
import contextlib
import os
import socket
from pathlib import Path

import pytest

from controller.unit import backup_transfer
from controller.unit.backup_transfer import Receiver, Refused
from dbaccessor.network.tls_stream import Stream

CONTENT = os.urandom((2 << 20) + 17)


@pytest.fixture
def directory(tmp_path, monkeypatch):
    monkeypatch.setattr(backup_transfer, "MIN_RESERVED_BYTES", 0)
    (tmp_path / "source").write_bytes(CONTENT)
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def transfer(
    directory, name="a.tar", *, is_member=True, before_sending=lambda: None, state_dir=None, on_stored=lambda: None
):
    near, far = socket.socketpair()

    class Dialer:
        async def open_stream(self, *_):
            reader, writer = await asyncio.open_connection(sock=near)
            asyncio.get_running_loop().call_soon(before_sending)
            return reader, writer

    async def play():
        receiver = Receiver(directory, state_dir or directory, lambda: is_member, on_stored)
        receiving = asyncio.create_task(receiver.serve(Stream(far)))
        try:
            await backup_transfer.send(Dialer(), "node", directory.parent / "source", name)
        finally:
            with contextlib.suppress(OSError, EOFError):
                await receiving

    with near, far:
        asyncio.run(play())


def test_file_arrives_intact_and_private_and_may_be_sent_again(directory):
    transfer(directory)
    transfer(directory)

    (copy,) = directory.iterdir()
    assert (copy.name, copy.read_bytes(), copy.stat().st_mode & 0o777) == ("a.tar", CONTENT, 0o600)


def test_different_file_with_the_same_name_is_kept(directory):
    (directory / "a.tar").write_bytes(b"another backup")

    with pytest.raises(Refused, match="different file"):
        transfer(directory)

    assert (directory / "a.tar").read_bytes() == b"another backup"


@pytest.mark.parametrize("name", ["", "../a.tar", ".lock", "a\0.tar"])
def test_name_outside_the_backups_is_refused(directory, name):
    with pytest.raises(Refused, match="not valid"):
        transfer(directory, name)


def test_file_that_could_fill_the_disk_is_refused(directory, monkeypatch):
    monkeypatch.setattr(backup_transfer, "MIN_RESERVED_BYTES", 1 << 60)

    with pytest.raises(Refused, match="free"):
        transfer(directory)

    assert not any(directory.iterdir())


def test_a_separate_disk_needs_no_reserve_and_the_charm_hears_of_the_file(directory, monkeypatch):
    monkeypatch.setattr(backup_transfer, "MIN_RESERVED_BYTES", 1 << 60)
    stored = []

    transfer(directory, state_dir=Path("/proc"), on_stored=lambda: stored.extend(directory.iterdir()))

    assert stored == [directory / "a.tar"]


def test_unit_that_has_left_meanwhile_does_not_count_as_a_copy(directory):
    with pytest.raises(Refused, match="has left"):
        transfer(directory, is_member=False)


def test_incomplete_transfer_leaves_no_file(directory, monkeypatch):
    monkeypatch.setattr(backup_transfer, "_SILENCE_SECONDS", 0.5)

    with pytest.raises((Refused, TimeoutError)):
        transfer(directory, before_sending=lambda: os.truncate(directory.parent / "source", 1000))

    assert not any(directory.iterdir())
