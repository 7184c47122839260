"""`dbaccessor serve` and `dbaccessor ready`, as a service manager or a container runs them."""

import contextlib
import os
import socket
import sqlite3
import subprocess
import sys
import time
import urllib.request

import pytest

import dbaccessor
from clusters import served_members
from dbaccessor import authority, conf, dbapi, ownconf
from dbaccessor.cli import entry_point
from dbaccessor.standalone import wait_warnings
from message_facts import has_facts, with_facts
from plugins import library_version, member_processes
from system import preloaded

NETWORK = f"127.87.{os.getpid() % 250}."


@pytest.fixture
def serve(tmp_path):
    """Return a function that starts `dbaccessor serve`. All output goes to the file `said`."""

    def start(*words, **variables):
        started.append(served_members.serve(*words, variables=variables, log=tmp_path / "said", is_preloaded=True))
        return started[-1]

    started = []
    yield start
    dbaccessor.close_all()
    for process in started:
        process.kill()
        process.wait()


def until(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def is_ready(directory):
    return entry_point.main(["ready", str(directory)]) == 0


def is_healthy(directory):
    return (served_members.status(directory).get("cluster") or {}).get("health") == "healthy"


def has_warned_of(folder, cause):
    return any("has been waiting for" in line and cause in line for line in (folder / "said").read_text().splitlines())


def test_member_configured_by_variables_notifies_systemd_serves_clients_and_stops_quietly(serve, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(60)
        variables = {"DBACCESSOR_DIRECTORY": str(tmp_path / "a"), "DBACCESSOR_ADDRESS": NETWORK + "1"}
        variables |= {"DBACCESSOR_SERVICE_PORT": "1", "DBACCESSOR_PORT_1_TCP": "tcp://a:1"}  # As Kubernetes sets them.
        variables["DBACCESSOR_METRICS_LISTEN"] = NETWORK + "1"
        member = serve(**variables, DBACCESSOR_PORT="17700", NOTIFY_SOCKET=str(tmp_path / "notify"))

        until(lambda: b"READY=1" in systemd.recv(4096))
        assert is_ready(tmp_path / "a")
        with urllib.request.urlopen(f"http://{NETWORK}1:17667/metrics", timeout=60) as page:
            assert b"ha_controller_db_has_leader 1.0" in page.read()
        db = dbaccessor.connect(tmp_path / "a")
        assert db.execute("SELECT 'abc' REGEXP 'b', django_date_extract('year', '2031-01-02')").fetchall() == [
            (1, 2031)
        ]
        assert dbaccessor.connect(members=NETWORK + "1", port=17700).execute("SELECT 1").scalar() == 1
        member.terminate()

        until(lambda: b"STOPPING=1" in systemd.recv(4096))
    assert member.wait(60) == 0
    # On a busy machine, the start can take so long that the member warns of its wait.
    said = library_version.without_warning((tmp_path / "said").read_text())
    assert [line for line in said.splitlines() if wait_warnings.log.name not in line] == []
    assert not is_ready(tmp_path / "a")


def test_ready_needs_a_quorum_and_sigterm_hands_leadership_over(serve, tmp_path, capsys):
    addresses = [NETWORK + n for n in "123"]

    def start(n):
        return serve(tmp_path / str(n), "--address", addresses[n], "--members", ",".join(addresses))

    def says(n, text):
        return not is_ready(tmp_path / str(n)) and text in capsys.readouterr().err

    members = [start(0)]
    until(lambda: says(0, "will only bootstrap the cluster once all the others respond"))
    assert (
        entry_point.main(["status", str(tmp_path / "0")]) == 5 and "all the others respond" in capsys.readouterr().err
    )
    members += [start(1), start(2)]
    until(lambda: all(is_ready(tmp_path / str(n)) for n in range(3)))
    dbaccessor.connect(tmp_path / "1").executescript("CREATE TABLE t AS SELECT 7")

    members[0].terminate()
    assert members[0].wait(60) == 0
    assert dbaccessor.connect(tmp_path / "1").execute("SELECT * FROM t").scalar() == 7
    assert "starting an election" not in (tmp_path / "said").read_text()
    members[1].kill()
    until(lambda: says(2, "not ready"))


def test_serve_replaces_the_member_of_a_program_and_outlives_that_program(serve, tmp_path):
    place = tmp_path / "a", NETWORK + "1"
    db = dbaccessor.connect(*place, autocommit=True, wait_seconds=60)
    db.execute("CREATE TABLE t AS SELECT 7")

    member = serve(place[0], "--address", place[1])
    until(lambda: not member_processes.below(tmp_path) and is_ready(place[0]))

    assert db.execute("SELECT * FROM t").scalar() == 7
    assert serve(place[0], "--address", place[1]).wait(60) == 1
    assert "another `dbaccessor serve` is already running in" in (tmp_path / "said").read_text()
    dbaccessor.close_all()
    assert dbaccessor.connect(*place).execute("SELECT * FROM t").scalar() == 7
    assert member.poll() is None and member_processes.below(tmp_path) == []


@pytest.mark.parametrize(
    ("words", "variables", "status", "reason"),
    [
        ([], {}, 1, "set DBACCESSOR_DIRECTORY"),
        (["DIR"], {}, 1, "set DBACCESSOR_ADDRESS"),
        (["DIR"], {"DBACCESSOR_PORT": "many"}, 2, "--port: 'many' is not a whole number"),
        (["DIR", "--address", NETWORK + "1"], {"DBACCESSOR_MEMBER": "a,b"}, 1, "rename it to DBACCESSOR_MEMBERS"),
        (["DIR", "--address", NETWORK + "1", "--database", "a b"], {}, 1, "not a valid database name"),
        (["DIR", "--address", NETWORK + "1"], {"HA_CONTROLLER_LIBDQLITE": "/none"}, 1, "/none cannot be loaded"),
    ],
)
def test_serve_reports_why_it_cannot_start(serve, tmp_path, words, variables, status, reason):
    member = serve(*(tmp_path / "a" if word == "DIR" else word for word in words), **variables)

    assert member.wait(60) == status
    assert reason in (said := (tmp_path / "said").read_text()) and "Traceback" not in said


@pytest.mark.parametrize("name", ['"shop"', pytest.param("\r", marks=pytest.mark.long)])
def test_a_new_member_joins_a_cluster_that_has_quotes_in_its_name(serve, tmp_path, name):
    first = NETWORK + "1"
    second = NETWORK + "2"
    ownconf.write(tmp_path / "a", first, {first: first}, cluster=name, found=True, tls="off", changes=conf.Changes())
    serve(tmp_path / "a", "--address", first, DBACCESSOR_CLUSTER=name)
    until(lambda: is_ready(tmp_path / "a"))

    assert entry_point.main(["add-member", str(tmp_path / "a"), f'"{second}"']) == 0
    serve(tmp_path / "b", "--address", second, "--members", f"{first} {second}\r", DBACCESSOR_CLUSTER=name)

    until(lambda: is_ready(tmp_path / "b"))
    assert dbaccessor.connect(members=second, cluster=name).execute("SELECT 1").scalar() == 1


def test_serve_names_a_metrics_port_that_is_taken(serve, tmp_path):
    with socket.create_server((NETWORK + "1", 17667)):
        assert serve(tmp_path / "a", "--address", NETWORK + "1", "--metrics-listen", NETWORK + "1").wait(60) == 1

    assert has_facts((tmp_path / "said").read_text(), "--metrics-listen", "free port")


@pytest.mark.long
def test_serve_logs_why_it_cannot_join(serve, tmp_path):
    serve(tmp_path / "a", "--address", NETWORK + "1", "--cluster", "shop")
    serve(tmp_path / "b", "--address", NETWORK + "2", "--cluster", "Shop", "--members", f"{NETWORK}1,{NETWORK}2")

    until(lambda: f"member {NETWORK}1 belongs to a cluster that is not named 'Shop'" in (tmp_path / "said").read_text())

    assert "controller" not in (tmp_path / "said").read_text()


@pytest.mark.long
def test_serve_warns_of_a_second_cluster_in_its_list(serve, tmp_path):
    serve(tmp_path / "a", "--address", NETWORK + "1")
    second = serve(tmp_path / "b", "--address", NETWORK + "2")
    until(lambda: is_ready(tmp_path / "a") and is_ready(tmp_path / "b"))
    second.terminate()
    second.wait(60)

    serve(tmp_path / "b", "--address", NETWORK + "2", "--members", f"{NETWORK}1,{NETWORK}2")

    until(lambda: has_warned_of(tmp_path, f"member {NETWORK}1 has the data of another cluster"))
    assert not is_ready(tmp_path / "b")


@pytest.mark.long
def test_serve_does_not_bootstrap_a_second_cluster_after_losing_its_disk_and_its_list(serve, tmp_path):
    listed = "--members", f"a={NETWORK}1,b={NETWORK}2,c={NETWORK}3"
    first, *_ = [serve(tmp_path / n, "--address", NETWORK + n, *listed) for n in "123"]
    until(lambda: all(is_healthy(tmp_path / n) for n in "123"))
    first.kill()
    first.wait(60)

    replaced = serve(tmp_path / "new", "--address", NETWORK + "1")
    until(lambda: has_warned_of(tmp_path, "an existing cluster is connecting to"))
    assert not is_ready(tmp_path / "new")
    replaced.terminate()
    replaced.wait(60)

    serve(tmp_path / "new", "--address", NETWORK + "1", *listed)
    until(lambda: is_ready(tmp_path / "new"))


@pytest.mark.long
def test_serve_warns_of_a_split(serve, tmp_path):
    def start(n):
        return serve(tmp_path / n, "--address", NETWORK + n, "--members", f"{NETWORK}1,{NETWORK}2")

    backup = str(tmp_path / "backup.tar")
    members = [start("1"), start("2")]
    until(lambda: is_ready(tmp_path / "1") and is_ready(tmp_path / "2"))
    assert entry_point.main(["backup", str(tmp_path / "1"), backup]) == 0
    for member in members:
        member.kill()
        member.wait(60)
    for n in "12":
        assert entry_point.main(["restore", str(tmp_path / n), backup, "--put-aside"]) == 0
        member = start(n)
        until(lambda n=n: is_ready(tmp_path / n))
        assert entry_point.main(["sql", str(tmp_path / n), "--write", f"CREATE TABLE t AS SELECT {n}"]) == 0
        member.kill()
        member.wait(60)

    start("1")
    start("2")

    until(lambda: has_warned_of(tmp_path, "rival epoch"))


@pytest.mark.long
def test_serve_with_a_secret_only_bootstraps_alone_from_a_list_and_warns_once(serve, tmp_path):
    authority.found(tmp_path / "secret")
    words = tmp_path / "a", "--address", NETWORK + "1", "--secret", tmp_path / "secret" / "authority.json"

    assert serve(*words).wait(60) == 1
    assert "`members` is not set" in (tmp_path / "said").read_text()
    for members in (["--members", NETWORK + "1"], []):
        member = serve(*words, *members)
        until(lambda: is_ready(tmp_path / "a"))
        member.terminate()
        member.wait()

    assert (tmp_path / "said").read_text().count("is bootstrapping a new cluster alone") == 1


@pytest.mark.long
def test_serve_warns_of_another_members_data(serve, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "plain.sqlite")) as plain:
        plain.execute("CREATE TABLE t (n)")
    assert entry_point.main(["import", str(tmp_path / "b"), str(tmp_path / "plain.sqlite"), "--member", "a"]) == 0

    serve(tmp_path / "b", "--address", NETWORK + "2", "--members", f"a={NETWORK}1,b={NETWORK}2")

    until(lambda: has_warned_of(tmp_path, "data of member a; this is member b"))
    assert not is_ready(tmp_path / "b")


@pytest.mark.long
def test_connect_warns_while_it_waits_and_a_client_gets_the_cause(serve, tmp_path, monkeypatch, caplog, capsys):
    monkeypatch.setattr(wait_warnings, "QUIET_SECONDS", 0)

    def has_warned():
        with pytest.raises(dbapi.Unavailable):
            dbaccessor.connect(tmp_path / "a", NETWORK + "1", f"{NETWORK}1,{NETWORK}2", start_seconds=3)
        return any("connect has been waiting" in text and f"{NETWORK}2 port 17666" in text for text in caplog.messages)

    until(has_warned)

    with pytest.raises(dbapi.Unavailable, match=with_facts("not in a cluster yet", "all the others")):
        dbaccessor.connect(tmp_path / "a")
    assert entry_point.main(["status", str(tmp_path / "a")]) == 5
    assert "is running but has no status yet" in capsys.readouterr().err


def test_a_client_waits_for_the_database_that_serve_creates(serve, tmp_path):
    serve(tmp_path / "a", "--address", NETWORK + "1", "--database", "a,b,c,d,e,f,g,main")
    until((tmp_path / "a" / conf.FILE_NAME).exists)

    assert dbaccessor.connect(tmp_path / "a", wait_seconds=60).execute("SELECT 1").scalar() == 1
    with pytest.raises(dbapi.Error, match=with_facts("no database 'typo'", "create-database")):
        dbaccessor.connect(tmp_path / "a", database="typo").execute("SELECT 1")


def test_sql_shows_the_users_tables_and_status_shows_old_data(serve, tmp_path, capsys):
    def run(command, *words):
        entry_point.main([command, str(tmp_path / "a"), *words])
        return "".join(capsys.readouterr())

    dbaccessor.connect(tmp_path / "a", NETWORK + "1").executescript("CREATE TABLE t (a); CREATE TABLE u (b)")
    old = tmp_path / "a" / "aside" / "old"
    old.mkdir(parents=True)
    (old / "segment").write_bytes(bytes(1 << 20))

    assert run("sql", ".tables") == "name\nt\nu\n"
    assert run("sql", ".schema U") == "CREATE TABLE u (b);\n"
    assert "no table or view matches v" in run("sql", ".schema v")
    assert "unknown command .dump" in run("sql", ".dump")
    assert f"old data, not in use: {old} (1.0 MiB)" in run("status")


@pytest.mark.long
def test_status_into_a_closed_pipe_prints_no_error(serve, tmp_path):
    dbaccessor.connect(tmp_path / "a", NETWORK + "1")
    reading, writing = os.pipe()
    os.close(reading)

    with os.fdopen(writing) as pipe:
        command = [sys.executable, "-m", "dbaccessor", "status", tmp_path / "a"]
        done = subprocess.run(
            command, stdout=pipe, stderr=subprocess.PIPE, env=preloaded.environment(), timeout=60, check=False
        )

    assert done.stderr == b""
