"""Only a distribution's libdqlite gets guards. The functional tests run them with HA_CONTROLLER_LIBDQLITE."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from engine import sources

from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.raft.following import Following
from dbaccessor.member import guard_choice
from message_facts import has_facts
from samples import raft_messages

OPENING = raft_messages.opening(8)


def choose(monkeypatch, folder, *, pinned, is_changing=bool, version="1.18.7", sqlite_version="3.53.4"):
    library = SimpleNamespace(pinned=pinned, proven=True, version=version, sqlite_version=sqlite_version)
    monkeypatch.setattr(native, "load", lambda: library)
    return guard_choice.choose(folder, is_changing)


def pieces(message):
    return protocol.Messages().feed(memoryview(OPENING + message))


def test_the_log_warns_of_a_libdqlite_that_corrupts_data(monkeypatch, tmp_path, caplog):
    choose(monkeypatch, tmp_path, pinned=False, version="1.18.2")
    assert "corrupt" not in caplog.text

    choose(monkeypatch, tmp_path, pinned=False, version="1.18.0")
    assert has_facts(caplog.text, "can corrupt stored data", "reinstall")


def test_the_log_warns_of_an_engine_with_the_fallback_sqlite(monkeypatch, tmp_path, caplog):
    choose(monkeypatch, tmp_path, pinned=True, sqlite_version=sources.SQLITE.version)
    assert caplog.text == ""

    choose(monkeypatch, tmp_path, pinned=True, sqlite_version=sources.FALLBACK_SQLITE.version)
    assert has_facts(caplog.text, "fallback SQLite", "security fixes", sources.SQLITE.variable)


def test_no_vote_request_leaves_an_unpatched_node_during_its_change_of_members(monkeypatch, tmp_path):
    chosen = choose(monkeypatch, tmp_path, pinned=False, is_changing=lambda: True)

    assert chosen.filter_outgoing(pieces(raft_messages.heartbeat(3))) == OPENING + raft_messages.heartbeat(3)
    with pytest.raises(ConnectionAbortedError):
        chosen.filter_outgoing(pieces(raft_messages.request_vote(3, pre=False)))


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize(
    "message", [raft_messages.request_vote(3, pre=False), raft_messages.append_entries(3, 8, 8, after=0)], ids=len
)
def test_messages_to_the_node_change_only_without_our_engine(monkeypatch, tmp_path, pinned, message):
    following = Following()
    following.offered = 5

    arrived = choose(monkeypatch, tmp_path, pinned=pinned).incoming_filter(following)(pieces(message))

    assert (arrived == OPENING + message) == pinned
