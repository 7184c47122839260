"""A member exchanges no Raft messages with an unsupported one, but still answers its polls."""

import os

import msgspec
import pytest

from clusters.proxy_pair import ask
from dbaccessor.network import dial
from dbaccessor.network.dial import RefusedByPeer, Unsupported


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
