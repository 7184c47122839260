"""A member serves no unsupported member or client, but still answers their polls."""

import os
import subprocess
import sys

import msgspec
import pytest

from clusters.proxy_pair import ask
from dbaccessor.network import dial
from dbaccessor.network.dial import RefusedByPeer, Unsupported
from dbaccessor.support import compatible_versions
from message_facts import has_facts
from samples import releases


def test_no_connection_is_opened_to_an_old_member(pair):
    zero, one = pair
    one.proxy.facts = msgspec.structs.replace(one.proxy.facts, version="0.10.0")

    with pytest.raises(Unsupported, match="stop all members"):
        zero.raft_dialer.connect(one.name)
    assert ask(one).running


def test_an_old_member_may_only_poll_until_it_is_upgraded(pair, monkeypatch):
    zero, one = pair
    with monkeypatch.context() as old:
        old.setattr(dial, "__version__", "")

        with pytest.raises(RefusedByPeer, match="stop all members"):
            one.raft_dialer.connect(zero.name)
        assert ask(zero).running

    os.close(one.raft_dialer.connect(zero.name))
    assert zero.refused == ["version"]


def test_a_real_old_client_raises_the_remedy(start, tmp_path):
    leader = start("0", tls=False)
    leader.proxy.facts = msgspec.structs.replace(leader.proxy.facts, leading=True)
    releases.extract(releases.COMMITS[releases.TOO_OLD], tmp_path, "lib")
    program = "import dbaccessor; dbaccessor.connect(members=['0={}:{}'], cluster='u').execute('SELECT 1')"
    command = [sys.executable, "-c", program.format(*leader.proxy.listening)]

    done = subprocess.run(command, env={"PYTHONPATH": tmp_path / "lib"}, capture_output=True, text=True, timeout=60)

    error = done.stderr.splitlines()[-1]
    assert has_facts(error, "dbaccessor is too old", "upgrade", compatible_versions.OLDEST), done.stderr
    assert set(leader.refused) == {"version"}
