"""Monitors `dbaccessor serve` during faults: `unshare --mount --net python serve_story.py STORY FOLDER`."""

import contextlib
import datetime
import io
import json
import os
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).parents[3]
sys.path[:0] = [str(ROOT / "tools"), str(ROOT / "lib"), str(ROOT / "src"), str(ROOT / "tests" / "support")]

import pytest  # noqa: E402
import yaml  # noqa: E402

import dbaccessor  # noqa: E402
from clusters import served_members  # noqa: E402
from dbaccessor import authority, dbapi  # noqa: E402
from dbaccessor.cli import entry_point  # noqa: E402
from dbaccessor.state import backup_times  # noqa: E402
from dbaccessor.support import files  # noqa: E402
from monitoring import relations  # noqa: E402
from system import prometheus_server, typed_commands  # noqa: E402
from system.http_requests import try_request  # noqa: E402

# The addresses from the manual's page. They are assigned to the network namespace's loopback device.
ADDRESSES = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
LOCKS_PANEL = "Long-held write locks"


def until(fact, describe=str):
    deadline = time.monotonic() + 90
    while not fact():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.2)


def mount(folder, options):
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", folder], check=True)


def get(address, path):
    return try_request(f"http://{address}:17667{path}", 10) or b""


def why_not_ready(directory):
    with contextlib.redirect_stderr(io.StringIO()) as said:
        return said.getvalue() if entry_point.main(["ready", str(directory)]) else ""


def serve(stack, disk, address, members):
    words = [disk / address, "--address", address]
    words += ["--members", ",".join(members), "--secret", disk.parent / "secret" / authority.FILE_NAME]
    variables = typed_commands.commands("monitor", "Prometheus for the library")
    if address != ADDRESSES[0]:  # The page also permits options.
        words += ["--metrics-listen", address, "--backup-interval-hours", "24"]
        variables = []
    environment = dict(variable.split("=") for variable in variables)
    member = stack.enter_context(served_members.serve(*words, variables=environment))
    stack.callback(member.kill)
    return member


def full_disk(stack, disk):
    address = ADDRESSES[0]
    directory = disk / address
    mount(disk, "size=64m")
    serve(stack, disk, address, [address])
    until(lambda: not why_not_ready(directory))
    db = dbaccessor.connect(directory, autocommit=True, wait_seconds=3)
    db.execute("CREATE TABLE t AS SELECT 7 AS a")

    with contextlib.suppress(OSError):
        (disk / "filler").write_bytes(bytes(64 << 20))
    until(lambda: "is full" in why_not_ready(directory))
    log = {path: files.stamp(path) for path in (directory / "dqlite").iterdir()}
    assert why_not_ready(directory)
    assert {path: files.stamp(path) for path in log} == log
    assert dbaccessor.connect(directory).execute("SELECT a FROM t").scalar() == 7
    assert entry_point.main(["backup", str(directory), str(disk.parent / "rescued.tar")]) == 0

    with pytest.raises(dbapi.DatabaseError, match="disk (that holds .* )?is full"):
        for _ in range(64):
            db.execute("INSERT INTO t VALUES (randomblob(1000000))")
    for _ in range(2):
        with pytest.raises(dbapi.DatabaseError, match="disk (that holds .* )?is full"):
            db.execute("INSERT INTO t VALUES (randomblob(1000000))")
    assert get(address, "/livez") == b"alive\n"
    assert b"ha_controller_disk_free_bytes" in get(address, "/metrics")

    mount(disk, "remount,size=1g")
    until(lambda: not why_not_ready(directory))
    assert dbaccessor.connect(directory, autocommit=True, wait_seconds=60).execute("DELETE FROM t").rowcount > 0


def alerts(stack, disk):
    def fires(*names):
        until(lambda: prometheus.firing() == {f"HAController{name}" for name in names}, prometheus.firing)

    def empty_panels():
        return {
            panel["title"]
            for panel in json.loads(relations.DASHBOARD.read_text())["panels"]
            for target in panel["targets"]
            if "Charm deployments only" not in panel["description"]
            and not prometheus.query(target["expr"].replace("$__rate_interval", "10s"))
        }

    mount(disk, "size=3g")
    rules = yaml.safe_load(relations.RULES.read_text())
    for rule in rules["groups"][0]["rules"]:
        rule["for"] = "2s"
        rule["expr"] = rule["expr"].replace("[1d]", "[3s]")  # This lets the scenario make the last backup look old.
        if rule["alert"] == "HAControllerWriteLockHeld":
            rule["expr"] = rule["expr"].replace("> 60", "> 5")
    config = yaml.safe_load("\n".join(typed_commands.commands("monitor", "Prometheus for the library", 1)))
    server = prometheus_server.running(disk.parent / "prometheus", "127.0.0.1", config["scrape_configs"], rules)
    prometheus = stack.enter_context(server)
    until(prometheus.is_ready)
    fires("AllDown")

    members = [serve(stack, disk, ADDRESSES[0], ADDRESSES)]
    fires("NoLeader")
    assert get(ADDRESSES[0], "/livez") == b"alive\n"
    members += [serve(stack, disk, address, ADDRESSES) for address in ADDRESSES[1:]]
    until(lambda: len(prometheus.query("ha_controller_db_quorum_margin == 1")) == 3)
    until(lambda: not prometheus.query("ALERTS"), prometheus.firing)

    long_ago = datetime.datetime.now(datetime.UTC) - datetime.timedelta(hours=26)
    for address in ADDRESSES:
        backup_times.write(disk / address, backup_times.BackupTimes(last=long_ago))
    fires("BackupOverdue")
    assert entry_point.main(["backup", str(disk / ADDRESSES[0]), str(disk / "backup.tar")]) == 0
    fires()

    def is_busiest(name):
        db.execute("INSERT INTO t VALUES (1)")
        databases = prometheus.query(typed_commands.block("monitor", "Find the busiest database"))
        return databases and databases[0]["metric"]["namespace"] == name and len(databases) > 1

    with contextlib.closing(dbaccessor.connect(disk / ADDRESSES[1], autocommit=True)) as db:
        db.execute("CREATE TABLE t (x)")
        until(lambda: is_busiest("main"))
        assert prometheus.query(typed_commands.block("monitor", "Find the busiest database", 1))
        until(lambda: is_busiest("main") and empty_panels() <= {"Failed requests", LOCKS_PANEL}, empty_panels)
        db.execute("BEGIN IMMEDIATE")
        db.execute("INSERT INTO t VALUES (1)")
        fires("WriteLockHeld")
        assert LOCKS_PANEL not in empty_panels()
    fires()

    mount(disk, "remount,size=600m")
    fires("DiskNearlyFull")
    mount(disk, "remount,size=3g")
    members[2].kill()
    fires("MemberDown", "NotHighlyAvailable")
    members[1].kill()
    fires("NoLeader")
    assert why_not_ready(disk / ADDRESSES[0])
    assert get(ADDRESSES[0], "/livez") == b"alive\n"
    # MemberNotScraped may have been pending, because the members are scraped at different moments.
    fired = prometheus.query('count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))')
    assert len(fired) == 7, fired
    members[0].terminate()
    assert members[0].wait(100) == 0


def main(story, folder):
    os.environ["no_proxy"] = "*"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in ADDRESSES:
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    authority.found(folder / "secret")
    (folder / "disk").mkdir()
    with contextlib.ExitStack() as stack:
        {"alerts": alerts, "full_disk": full_disk}[story](stack, folder / "disk")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
