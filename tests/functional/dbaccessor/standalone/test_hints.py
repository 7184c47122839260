"""Programs ask their own member about the leader and the databases, and manage without it when it fails."""

import asyncio
import json
import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from clusters.loopback import LIB
from dbaccessor import dbapi
from dbaccessor.client.local_reads import library
from dbaccessor.standalone import settings
from dbaccessor.standalone.program import clusters
from dbaccessor.state import hint_socket
from dbaccessor.state.hint_socket import HasDatabase, LeaderHasBuild, LeaderQuery

WORKERS = Path(__file__).parents[3] / "support" / "programs" / "starting_workers.py"


@pytest.fixture(scope="module")
def formed(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("h"), block=131) as members:
        members.form()
        members.connect(autocommit=True).execute("CREATE TABLE visit (worker)")
        yield members


@pytest.fixture
def members(formed):
    for n in range(3):
        formed.wait_for_status(n, lambda status: status["cluster"]["may-lose"] == 1)
    yield formed
    dbaccessor.close_all()


def ask(members, n, question):
    return asyncio.run(asyncio.wait_for(hint_socket.ask(members.root / str(n), question), 30))


def start_workers(count, arguments):
    """Return the hosts that each worker has connected to."""
    command = [sys.executable, WORKERS, str(count), json.dumps(arguments)]
    environment = {**os.environ, "PYTHONPATH": str(LIB)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=100, check=True)
    assert len(done.stdout.splitlines()) == count, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.skipif(platform.machine() != "x86_64", reason="reads are not local")
@pytest.mark.parametrize("kind", ["client", "member"])
def test_new_process_opens_two_connections_to_the_leader(members, kind):
    """One is for writes, and one confirms local reads. On a busy machine, a slow member causes a leader search."""
    leader = members.leader()
    near = (leader + 1) % 3
    arguments = members.arguments(near) if kind == "member" else {"directory": members.arguments(near)["directory"]}
    members.wait_for_status(near, lambda status: status["local-reads"]["on"])

    connected = start_workers(4, arguments)

    assert min(hosts.count(members.addresses[leader]) for hosts in connected) == 2


def test_member_confirms_only_what_is_true_now(members):
    client = clusters.get(settings.parse(members.root / "0", None, None)).client
    client.call(lambda: client.databases.create("brief"))
    assert ask(members, 0, HasDatabase("brief")) is not None
    assert ask(members, 0, HasDatabase("brief", is_complete=True)) is not None

    client.call(lambda: client.databases.delete("brief"))

    assert ask(members, 0, HasDatabase("brief")) is None
    assert ask(members, 0, HasDatabase("brief", is_complete=True)) is None
    assert ask(members, 0, LeaderHasBuild(("3.0.0",))) is None
    assert ask(members, 0, {"type": "OfALaterVersion"}) is None
    with pytest.raises(dbapi.Error, match="brief"):
        dbaccessor.connect(members.root / "0", database="brief", local_reads=False).execute("SELECT 1")


def test_member_confirms_the_leaders_build(members):
    assert ask(members, 0, LeaderHasBuild(library.build())) is not None


@pytest.mark.parametrize("frozen", ["own member", "leader", "both"])
def test_program_writes_while_a_member_is_frozen(members, frozen):
    leader = members.leader()
    near = leader if frozen == "both" else (leader + 1) % 3
    victim = near if frozen == "own member" else leader
    db = dbaccessor.connect(members.root / str(near), autocommit=True, local_reads=False)
    db.execute("SELECT count(*) FROM visit")

    members.freeze(victim)
    try:
        if frozen == "leader":
            hint = ask(members, near, LeaderQuery())
            assert hint is None or members.addresses[leader] not in hint.leader
        assert db.execute("INSERT INTO visit VALUES (0)").rowcount == 1
    finally:
        members.thaw(victim)
