"""Streams in place of a backup file."""

import contextlib
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dbaccessor.backup import archive, pipes
from dbaccessor.epoch import Epoch
from message_facts import with_facts

BACKUP = archive.ending(
    archive.Manifest(
        made="t", version="1", dqlite_version="1", controller_id="0", cluster_uuid="u", epoch=Epoch(1, "a")
    )
)


def send(path, content=BACKUP):
    with pipes.writing(Path(path)) as file:
        file.write_bytes(content)


@pytest.fixture
def fifo(tmp_path):
    os.mkfifo(tmp_path / "fifo")
    return tmp_path / "fifo"


def test_link_to_stdout_is_written_through_even_if_stdout_is_a_file(tmp_path, capfdbinary):
    (tmp_path / "link").symlink_to("/dev/stdout")

    assert pipes.is_stream(tmp_path / "link")
    send(tmp_path / "link")

    assert capfdbinary.readouterr().out == BACKUP


def test_a_backup_passes_through_a_fifo(fifo):
    with ThreadPoolExecutor() as thread:
        thread.submit(send, fifo)
        with pipes.reading(fifo) as file:
            assert file.read_bytes() == BACKUP

    assert not file.exists()


@pytest.mark.parametrize("length", [0, 100, 600, 1024, 1540])
def test_truncated_stream_is_refused_with_the_stream_name(fifo, length):
    with ThreadPoolExecutor() as thread:
        thread.submit(send, fifo, BACKUP[:length])
        with pytest.raises(archive.BadArchive, match=f"^{fifo} (.*(missing|truncated)|is empty)"), pipes.reading(fifo):
            pass


def test_a_failed_backup_sends_nothing_and_releases_the_reader(fifo):
    with ThreadPoolExecutor() as thread:
        received = thread.submit(fifo.read_bytes)
        with contextlib.suppress(archive.BadArchive), pipes.writing(fifo) as file:
            file.write_bytes(BACKUP)
            raise archive.BadArchive

    assert received.result() == b""


def test_a_non_blocking_socket_gets_everything_and_a_closed_one_is_an_error():
    content = os.urandom(3 << 20)
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with ThreadPoolExecutor() as thread, ours, theirs:
        received = thread.submit(theirs.recv, len(content), socket.MSG_WAITALL)
        send(f"/dev/fd/{ours.fileno()}", content)
        assert received.result() == content

        theirs.close()
        with pytest.raises(OSError, match=with_facts("incomplete", "reader", "closed")):
            send(f"/dev/fd/{ours.fileno()}")


def test_a_terminal_is_refused():
    screen, terminal = os.openpty()
    with os.fdopen(screen), os.fdopen(terminal), pytest.raises(OSError, match="is a terminal"):
        send(os.ttyname(terminal))
