"""The sockets in a state directory."""

import os
import socket

from dbaccessor.state import unix_sockets


def test_socket_in_a_long_path_replaces_a_stale_one_and_admits_no_other_user(tmp_path):
    (directory := tmp_path / ("x" * 200)).mkdir()
    (directory / "s").touch()
    umask = os.umask(0)
    try:
        with unix_sockets.listening(directory, "s"), socket.socket(socket.AF_UNIX) as stream:
            unix_sockets.connect(stream, directory, "s", 5)
            assert (directory / "s").stat().st_mode & 0o777 == 0o600
    finally:
        os.umask(umask)

    assert list(directory.iterdir()) == []
