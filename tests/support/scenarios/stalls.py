"""Scenarios in which a leader cannot commit, and others that only look like it. Run them in a network namespace."""

import asyncio
import contextlib
import http.client
import json
import sqlite3
import ssl
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dbaccessor
from clusters import offline, served_members
from clusters.cut_cluster import CutCluster
from dbaccessor import errors
from dbaccessor.member.stall_watch import STALL_SECONDS
from injection import faulty_disk
from message_facts import has_facts
from scenarios.slow_link import INSERT_MIB, MIB, term, wait_until

CREATE = "CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)"
INSERT = "INSERT INTO t (content) VALUES ('small')"
TIMEOUT_SECONDS = STALL_SECONDS + 5


def stall_in(status):
    return (status.get("cluster") or {}).get("stall")


def exit_status(*words):
    return subprocess.run([sys.executable, "-m", "dbaccessor", *words], check=False).returncode


def execute(cluster, sql, *parameters, seconds=90):
    async def run():
        with contextlib.closing(offline.database(cluster, range(3))) as database:
            await database.execute(sql, parameters, deadline_seconds=seconds)

    asyncio.run(run())


def on_host(cluster, n, command):
    return subprocess.run([*cluster.enter(n), "sh", "-c", command], check=True, capture_output=True, text=True).stdout


@contextlib.contextmanager
def three_hosts(root, leader_library=None):
    """Yield a cluster of three controllers that controller 0 leads, and a thread pool."""
    with ThreadPoolExecutor() as pool, CutCluster(root) as cluster:
        if leader_library:
            cluster.variables[0] = {"PYTHONPATH": leader_library}
        else:  # A transaction in parts would keep committing on the links that these scenarios can use.
            constants = {"dbaccessor.dqlite.workarounds.size_limits.SPLIT_BYTES": 64 * MIB}
            cluster.program = [
                "-m",
                "programs.hurried",
                "controllerd",
                json.dumps({"constants": constants, "packages": []}),
            ]
        for n in range(3):
            # With a large window, a sudden rate limit drops so many packets that it can cause an election.
            on_host(cluster, n, "ip route replace 10.88.0.0/24 dev eth0 window 10000")
            # In a busy cluster, the kernel enlarges the send buffers to this size.
            on_host(cluster, n, f"sysctl net.ipv4.tcp_wmem='4096 {4 * MIB} {4 * MIB}'")
        cluster.form(3)
        cluster.settled(3)
        asyncio.run(offline.lead(cluster, 0))
        execute(cluster, CREATE)
        yield cluster, pool


def start_transfer(cluster, pool, mib, mbit):
    """Limit the leader's uplink, and return the future of a large write once it is being replicated."""

    def sent_bytes():
        return int(Path(f"/proc/{cluster.pid(0)}/net/dev").read_text().partition("eth0:")[2].split()[8])

    cluster.limit_uplink(0, mbit, queue_ms=400)  # At 1 Mbit/s, even a few lost packets can cause an election.
    initial_bytes = sent_bytes()
    insert = pool.submit(execute, cluster, INSERT_MIB, mib)
    wait_until(lambda: sent_bytes() > initial_bytes + MIB // 2, "the transfer to begin")
    return insert


def api_health(cluster, n):
    context = ssl.create_default_context(cafile=cluster.state_dir(n) / "tls" / "ca.pem")
    context.check_hostname = False
    with contextlib.closing(http.client.HTTPSConnection(cluster.address(n), 17070, timeout=10, context=context)) as api:
        api.request("GET", "/health")
        return api.getresponse().status


def slow_leader(root, leader_library=None):
    with three_hosts(root, leader_library) as (cluster, pool):
        reporting_members = (1, 2) if leader_library else (0, 1, 2)
        first_term = term(root)
        insert = start_transfer(cluster, pool, 32, 10)
        writer = pool.submit(execute, cluster, INSERT, seconds=TIMEOUT_SECONDS)

        cluster.wait(lambda: all(stall_in(cluster.status(n)) for n in reporting_members), "a stall is reported", 30)

        assert isinstance(writer.exception(), errors.NotReady | errors.Indefinite)
        assert leader_library or has_facts(str(writer.exception()), "commits have stalled"), writer.exception()
        cluster.wait(lambda: cluster.status(1)["workers"]["problem"], "the leases have expired")
        for n in reporting_members:
            done = offline.hactl("--state-dir", cluster.state_dir(n), "status")
            assert done.returncode == 3, done
            assert has_facts(done.stdout, "commits have stalled", "MiB"), done.stdout
            assert has_facts(cluster.status(n)["headline"]["controller"]["text"], "commits have stalled")
            assert api_health(cluster, n) == 200

        cluster.limit_uplink(0, None)
        insert.result()
        cluster.wait(lambda: all(cluster.status(n)["cluster"]["health"] == "healthy" for n in range(3)), "healthy")
        assert term(root) == first_term
        for n in reporting_members:
            log = (root / f"{n}.log").read_text()
            assert has_facts(log, "commits have stalled for over") and has_facts(log, "no longer stalled"), log


def leader_without_responses(root):
    """The leader's Raft messages arrive, but its responses to the followers' polls do not."""
    with three_hosts(root) as (cluster, pool):
        insert = start_transfer(cluster, pool, 32, 10)
        rule = "ip daddr != 10.88.0.1 tcp sport 17666 ip length > 500 drop"
        on_host(cluster, 0, f"nft 'table ip polls {{ chain c {{ type filter hook output priority 0; {rule}; }}; }}'")

        cluster.wait(lambda: all(stall_in(cluster.status(n)) for n in range(3)), "a stall is reported", 30)

        assert not cluster.status(1)["cluster"]["members"][0]["answers"]
        cluster.limit_uplink(0, None)
        insert.result()
        cluster.wait(lambda: not any(stall_in(cluster.status(n)) for n in range(3)), "the stall is over")


def slow_follower(root, leader_library=None):
    with three_hosts(root, leader_library) as (cluster, _):
        limit = "tc qdisc add dev u2e0 root tbf rate 10mbit burst 20kb latency 50ms"
        subprocess.run(limit.split(), check=True)
        execute(cluster, INSERT_MIB, 32)

        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            execute(cluster, INSERT)
            assert not any(stall_in(cluster.status(n)) for n in range(3))
            time.sleep(0.2)
        assert cluster.status(0)["cluster"]["members"][2]["lag"], "the follower was not slow enough"


def ended_leader(root, how, mbit):
    with three_hosts(root) as (cluster, pool):
        first_term = term(root)
        insert = start_transfer(cluster, pool, 12, int(mbit))
        if how == "stopped":
            cluster.wait(lambda: stall_in(cluster.status(1)) or term(root) > first_term, "a stall is reported", 30)
        if term(root) > first_term:
            print("early election")
            insert.exception()
            return
        signalled_at = time.monotonic()

        ending = pool.submit(cluster.terminate if how == "stopped" else cluster.kill, 0)
        election = pool.submit(cluster.wait, lambda: term(root) > first_term, "an election")
        ending.result()

        sockets = on_host(cluster, 0, "ss --tcp --numeric --no-header")
        assert all(int(line.split()[2]) < 64 * 1024 for line in sockets.splitlines()), f"still sending:\n{sockets}"
        print(f"exit after {time.monotonic() - signalled_at:.1f} s, election after {election.result():.1f} s")
        execute(cluster, INSERT)
        assert isinstance(insert.exception(), errors.NotReady | None)
        cluster.wait(lambda: not any(stall_in(cluster.status(n)) for n in (1, 2)), "the stall is over")


def hanging_log(root):
    """A single member sends no Raft messages. Only its log hangs, so its disk check passes."""
    directory = root / "member"
    disk = faulty_disk.FaultyDisk(faulty_disk.compile_library(root), directory)
    address = "127.0.0.1"
    variables = {**disk.environment, "DBACCESSOR_METRICS_LISTEN": address}
    member = {"directory": str(directory), "address": address, "members": address}

    def write(**arguments):
        with contextlib.closing(dbaccessor.connect(**arguments, wait_seconds=TIMEOUT_SECONDS)) as db:
            db.execute(INSERT)
            db.commit()

    def get(path):
        with urllib.request.urlopen(f"http://{address}:17667{path}", timeout=10) as response:
            return response.read().decode()

    with served_members.ready_member(directory, address, variables=variables), ThreadPoolExecutor() as pool:
        db = dbaccessor.connect(**member, wait_seconds=90)
        db.execute(CREATE)
        db.commit()
        db.execute(INSERT)
        error = pool.submit(write, **member).exception()
        assert "database is locked" in str(error) and "stalled" not in str(error), error
        assert exit_status("status", directory) == 0, "an open transaction is not a stall"

        disk.begin(faulty_disk.Fault("submit */open-*", delay_ms=90_000))
        commit = pool.submit(db.commit)
        writers = [pool.submit(write, **member), pool.submit(write, members=address)]

        for error in (writer.exception() for writer in writers):
            assert isinstance(error, dbaccessor.dbapi.Unavailable), error
            assert error.sqlite_errorcode == sqlite3.SQLITE_BUSY, error
            assert has_facts(str(error), "database is locked", "commits have stalled"), error
        assert (exit_status("status", directory), exit_status("ready", directory)) == (3, 0)
        assert get("/livez")
        assert "db_commit_stall_seconds 0.0" not in get("/metrics")
        disk.repair()
        commit.result()
        wait_until(lambda: "db_commit_stall_seconds 0.0" in get("/metrics"), "the stall to end")
        assert exit_status("status", directory) == 0


def main():
    name, root, *arguments = sys.argv[1:]
    globals()[name](Path(root), *arguments)
