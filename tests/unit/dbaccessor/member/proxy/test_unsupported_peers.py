"""A member exchanges no Raft messages with an unsupported one, but still answers its polls."""

import os

import msgspec
import pytest

from clusters.proxy_pair import ask
from dbaccessor import __version__
from dbaccessor.network.dial import RefusedByPeer, Unsupported


@pytest.mark.parametrize("facts", [{"version": "0.9.0"}, {"can_shrink": False}], ids=["old", "unpatched"])
def test_raft_is_refused_in_both_directions_until_another_process_calls(pair, facts):
    zero, one = pair
    one.proxy.facts = msgspec.structs.replace(one.proxy.facts, **facts)
    zero.proxy.admitted.dialer = zero.dialer

    with pytest.raises(Unsupported, match="stop all members"):
        zero.raft_dialer.connect(one.name)
    with pytest.raises(RefusedByPeer, match="stop all members"):
        one.raft_dialer.connect(zero.name)
    assert ask(one).running

    one.dialer.process = "upgraded"
    os.close(one.raft_dialer.connect(zero.name))
    assert zero.hellos[-1].version == __version__
