"""The real charm's units get new code at the same moment, and restart one by one."""

from __future__ import annotations

import stat
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest

from clusters import charm_run
from fault_run import client as askers
from fault_run import verdict
from fault_run.clients import DEFAULT, Clients
from fault_run.on_localjuju import JujuStage
from localjuju import charm_files
from localjuju.client import Client
from samples import releases
from system.typed_commands import Terminal, commands

ROOT = Path(__file__).parents[2]
APP = "controller"
UNITS = [f"{APP}/{n}" for n in range(3)]
# This passes the trial start, which has neither a unit's environment nor its data.
FAILS_ON_A_UNIT = "import os\nassert 'HA_CONTROLLER_CODE' not in os.environ\n"
# Prints, at each change, the time (one clock for all hosts) and which process answers on control.socket; 0: none, or
# one that `systemctl restart` is stopping, which answers until it has handed over.
WATCH = """
import glob, socket, struct, time

def restarting():
    for name in glob.glob("/proc/[0-9]*/cmdline"):
        try:
            with open(name, "rb") as file:
                if b"restart" in file.read().split(b"\\0"):
                    return True
        except OSError:
            pass
    return False

last = None
while True:
    with socket.socket(socket.AF_UNIX) as s:
        try:
            s.settimeout(1)
            s.connect("/var/lib/ha-controller/control.socket")
            s.sendall(b"GET /status HTTP/1.1\\r\\nHost: x\\r\\nConnection: close\\r\\n\\r\\n")
            answer = s.recv(20)
            pid = struct.unpack("3i", s.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0] if answer else 0
        except OSError:
            pid = 0
    if restarting():
        pid = 0
    if pid != last:
        print(time.monotonic(), pid, flush=True)
        last = pid
    time.sleep(0.02)
"""


@contextmanager
def watched(client: Client, folder: Path) -> Iterator[dict[str, Path]]:
    """Watch every unit's controllerd, each into a file of its own."""
    files = {unit: folder / f"{unit.replace('/', '-')}.seen" for unit in UNITS}
    watchers = []
    try:
        for unit, file in files.items():
            with file.open("w") as out:
                watchers.append(subprocess.Popen(client.on_unit(unit, ["python3", "-c", WATCH]), stdout=out))
        client.wait(lambda _: all(seen(file) for file in files.values()), 20, "the watchers' first words")
        yield files
    finally:
        for watcher in watchers:
            watcher.kill()
            watcher.wait(10)


def seen(file: Path) -> list[tuple[float, int]]:
    """The changes, oldest first; a line that is still being written is left out."""
    lines = (line.split() for line in file.read_text().splitlines(keepends=True) if line.endswith("\n"))
    return [(float(at), int(pid)) for at, pid in lines]


def absences(changes: list[tuple[float, int]]) -> list[tuple[float, float]]:
    """The intervals in which nobody answered; the last one has no end when nobody does."""
    ends = [at for at, _ in changes[1:]] + [float("inf")]
    return [(at, end) for (at, pid), end in zip(changes, ends, strict=True) if pid == 0]


def bag(client: Client, unit: str) -> dict[str, str]:
    shown: dict[str, Any] = client.call("show-unit", unit=unit)[unit]
    (relation,) = shown["relation-info"]
    data: dict[str, str] = relation["local-unit"]["data"]
    return data


def all_serve(client: Client, status: dict[str, Any], code: str | None = None) -> bool:
    """Whether three voters serve with the code that they have, which is not `code`, and every unit is active."""
    app = status["applications"][APP]
    if not all(unit["workload-status"]["current"] == "active" for unit in app["units"].values()):
        return False
    bags = [bag(client, unit) for unit in UNITS]
    same = {(b.get("code"), b.get("serves-with")) for b in bags} == {(bags[0].get("code"), bags[0].get("code"))}
    return same and bags[0].get("code") != code and "3 voters" in app["application-status"]["message"]


def version(folder: Path, last_line: str) -> Path:
    """Make a charm of another version: this one, with a line more in a module that controllerd begins with."""
    charm_files.stage(ROOT, folder, 0)
    module = folder / "lib" / "controller" / "controllerd" / "manifolds.py"
    module.write_text(f"{module.read_text()}\n{last_line}")
    return folder


def packed(folder: Path) -> Path:
    """Make a charm file from the folder of a `version`. Its `venv` stays a link."""
    file = folder.with_suffix(".charm")
    with zipfile.ZipFile(file, "w") as archive:
        for path in filter(Path.is_file, folder.rglob("*")):
            archive.write(path, path.relative_to(folder))
        link = zipfile.ZipInfo("venv")
        link.external_attr = (stat.S_IFLNK | 0o777) << 16
        archive.writestr(link, str((folder / "venv").readlink()))
    return file


def run(client: Client, unit: str, action: str) -> dict[str, str]:
    done = client.call("run", unit=unit, action=action)[unit]
    assert done["status"] == "completed", done
    results: dict[str, str] = done["results"]
    return results


def leading(client: Client) -> str:
    """The unit of the database's leader, "" if there is none now."""
    leader = run(client, UNITS[0], "get-cluster")["leader"]
    return f"{APP}/{leader}" if leader else ""


def message(status: dict[str, Any], unit: str) -> str:
    text: str = status["applications"][APP]["units"][unit]["workload-status"]["message"]
    return text


def deployed(client: Client) -> str:
    """Deploy three units; return the digest of the code that they serve with."""
    client.call("deploy", path=str(ROOT), name=APP, units=3)
    client.wait(lambda status: all_serve(client, status), 120, "three voters")
    client.wait_settled(180)
    return bag(client, UNITS[0])["code"]


@pytest.mark.slow
@pytest.mark.timeout(280)
def test_three_units_that_are_refreshed_restart_one_by_one(three_units: Client, tmp_path: Path):
    client = three_units
    old = bag(client, UNITS[0])["code"]
    new = version(tmp_path / "new", "# Another version.\n")
    client.wait(lambda status: all_serve(client, status), 60, "three voters")
    first = leading(client)
    assert "is now the leader" in run(client, first, "switchover")["result"]
    client.wait(lambda _: leading(client) not in ("", first), 20, "another leader")

    def advice() -> str:
        return client.call("run", unit=first, action="pre-refresh-check")[first]["results"].get("next", "")

    # On a busy machine, a member can miss one round of questions, and the check then rightly says no.
    client.wait(lambda _: advice().startswith(f"juju refresh {APP} --path"), 30, "pre-refresh-check to agree")

    with watched(client, tmp_path) as files:
        client.call("stop-juju")  # So that each unit hears of both changes in one hook.
        client.call("refresh", app=APP, path=str(new))
        client.call("config", app=APP, changes={"log-level": "debug"})  # Second, so that the old charm never sees it.
        client.call("start-juju")
        client.wait(lambda status: all_serve(client, status, old), 180, "all to serve with the new code")
        client.wait_settled(180)
        changes = {unit: seen(file) for unit, file in files.items()}

    for unit in UNITS:
        before, after = changes[unit][0][1], changes[unit][-1][1]
        assert before and after and before != after, changes
        assert len({pid for _, pid in changes[unit]} - {0}) == 2, "one restart each"
        assert len(client.exec(unit, ["ls", "/var/lib/ha-controller-code"]).stdout.split()) == 1, "only the new code"
        assert "log-level\0debug" in client.exec(unit, ["cat", f"/proc/{after}/cmdline"]).stdout
    for one, other in combinations(UNITS, 2):
        together = [
            (a, b)
            for a in absences(changes[one])
            for b in absences(changes[other])
            if max(a[0], b[0]) < min(a[1], b[1])
        ]
        assert together == [], f"{one} and {other} were down at the same time"


@pytest.mark.long
@pytest.mark.timeout(280)
def test_broken_refresh_stops_one_unit_and_next_refresh_repairs_it(client: Client, tmp_path: Path):
    old = deployed(client)

    with watched(client, tmp_path) as files:
        client.call("refresh", app=APP, path=str(version(tmp_path / "broken", FAILS_ON_A_UNIT)))
        waiting = f"restart pending: {UNITS[0]} must restart first"
        client.wait(
            lambda status: all(message(status, unit) == waiting for unit in UNITS[1:]), 60, "the others to wait"
        )
        client.wait(lambda _: len(seen(files[UNITS[0]])) > 1, 30, "the first one to be down")
        for unit in UNITS[1:]:
            client.call("update-status", unit=unit)
        client.wait(lambda _: not set(UNITS[1:]) & set(client.call("busy")), 60, "hooks that are no reason to restart")
        assert [len(seen(files[unit])) for unit in UNITS[1:]] == [1, 1], "the others run on"
        assert message(client.status(), UNITS[1]) == waiting

        client.call("refresh", app=APP, path=str(version(tmp_path / "good", "# It starts.\n")))
        client.wait(lambda status: all_serve(client, status, old), 120, "all to serve with the code that starts")


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize("fault", ["missing_package", "another base"])
def test_every_unit_still_restarts_after_a_refresh_to_a_charm_that_cannot_run(client: Client, tmp_path: Path, fault):
    old = deployed(client)
    broken = version(tmp_path / "broken", "import missing_package\n")
    if fault == "another base":
        (broken / "venv").unlink()
        (broken / "venv").symlink_to("/tmp/empty")
        for unit in UNITS:  # Each has its own /tmp.
            assert client.exec(unit, [sys.executable, "-m", "venv", "--without-pip", "/tmp/empty"]).returncode == 0
        (broken / "dispatch").write_text((broken / "dispatch").read_text() + "\n")  # Don't preload our packages.

    client.call("refresh", app=APP, path=str(packed(broken)))

    client.wait(lambda status: all(fault in message(status, unit) for unit in UNITS), 120, "every unit to be blocked")
    for unit in UNITS:
        assert client.exec(unit, ["systemctl", "restart", "ha-controller"], 60).returncode == 0
        client.wait(lambda _, u=unit: charm_run.hactl(client, u, "status").returncode == 0, 90, "a healthy cluster")
    client.call("refresh", app=APP, path=str(ROOT))
    client.wait(lambda status: all_serve(client, status), 120, "all to serve")
    assert bag(client, UNITS[0])["code"] == old


@pytest.mark.long
@pytest.mark.timeout(900)
def test_documented_commands_refresh_roll_back_and_pause(client: Client, tmp_path: Path):
    def serves_other_than(code: str) -> str:
        client.wait(lambda status: all_serve(client, status, code), 240, "all to serve with other code")
        client.wait_settled(180)
        return bag(client, UNITS[0])["code"]

    terminal = Terminal(client, tmp_path)
    # Packing needs charmcraft.
    pack_old, pack_new = (
        f"cp {packed(version(tmp_path / name, f'# {name}'))} build/ha-controller_ubuntu@24.04-amd64.charm"
        for name in ("old", "new")
    )
    terminal.type("mkdir build", pack_old, "juju deploy ./build/ha-controller_ubuntu@24.04-amd64.charm controller -n 3")
    old = serves_other_than("")

    terminal.type(*(pack_new if line == "scripts/pack" else line for line in commands("refresh")))
    new = serves_other_than(old)

    terminal.type(*commands("refresh", "Go back"))
    assert serves_other_than(new) == old

    *refresh, resume = commands("refresh", "Pause after the first unit")
    terminal.type(*refresh)
    client.wait(lambda status: "paused" in message(status, UNITS[1]), 180, "the second unit to pause")
    assert [bag(client, unit).get("serves-with") == new for unit in UNITS] == [True, False, False]
    terminal.type(resume)
    assert serves_other_than(old) == new


@pytest.mark.long
@pytest.mark.timeout(900)
def test_refresh_from_previous_release_pauses_and_rolls_back_without_loss(tmp_path: Path):
    old = tmp_path / "old"
    old.mkdir()
    releases.unpack(releases.COMMITS[releases.PREVIOUS], old)
    juju = Client(tmp_path / "home")
    charm_run.bootstrap(juju, keep_logs=tmp_path / "logs")
    try:
        with Clients(tmp_path / "history", 0, juju.inside) as clients:
            made = JujuStage(juju, clients, tmp_path / "history")
            juju.call("deploy", path=str(old), name=APP, units=3)
            made.until_whole(3)
            juju.wait(lambda status: all_serve(juju, status), 60, "all to serve with the release")
            released = bag(juju, UNITS[0])["code"]
            made.start_clients(DEFAULT)

            refresh_with_pause(juju)
            assert bag(juju, UNITS[0])["serves-with"] != released
            clients.until_asking()

            juju.call("refresh", app=APP, path=str(old))
            juju.wait(lambda status: all_serve(juju, status), 180, "all to serve with the release again")
            assert bag(juju, UNITS[0])["code"] == released
            clients.until_asking()

            refresh_with_pause(juju)
            run(juju, UNITS[1], "resume-refresh")
            juju.wait(lambda status: all_serve(juju, status, released), 180, "all to serve with the new code")
            made.until_whole(3)
            clients.until_asking()
            clients.finish()
            made.read_everything()
            judged = verdict.judge(clients.events(), askers.ACCOUNTS * askers.BALANCE)
            print(judged)
            assert not judged.problems, judged
    finally:
        juju.destroy()


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("stops_first", [True, False], ids=["stopped before the refresh", "stopped once blocked"])
def test_older_release_is_refreshed_only_through_a_full_stop(tmp_path: Path, stops_first: bool):
    old = tmp_path / "old"
    old.mkdir()
    releases.unpack(releases.COMMITS[releases.TOO_OLD], old)
    juju = Client(tmp_path / "home")
    charm_run.bootstrap(juju, keep_logs=tmp_path / "logs")

    def shell(unit: str, *words: str) -> str:
        process = juju.exec(unit, list(words))
        assert process.returncode == 0, process.stderr
        return process.stdout

    def refresh_until(text: str) -> None:
        juju.call("refresh", app=APP, path=str(ROOT))
        juju.wait(lambda status: all(text in message(status, unit) for unit in UNITS), 120, text)

    try:
        juju.call("deploy", path=str(old), name=APP, units=3)
        juju.wait(lambda status: all_serve(juju, status), 180, "all to serve with the release")
        released = bag(juju, UNITS[0])["code"]
        shell(UNITS[0], "hactl", "sql", "--write", "--yes", "CREATE TABLE kept AS SELECT 'before' AS word")

        if not stops_first:
            refresh_until(f"runs {releases.TOO_OLD}, but")
            assert all(f'"{releases.TOO_OLD}"' in shell(unit, "hactl", "status", "--format=json") for unit in UNITS)
            juju.call("refresh", app=APP, path=str(old))
            juju.wait(lambda status: all_serve(juju, status), 120, "all to serve with the release again")
            refresh_until("stop-service on every unit")
        for unit in UNITS:
            run(juju, unit, "stop-service")
        if stops_first:
            refresh_until("stopped on purpose")
            juju.wait_settled(180)  # The old charm shows the same status.
        for unit in UNITS:
            run(juju, unit, "start-service")

        juju.wait(lambda status: all_serve(juju, status, released), 180, "all to serve with the new code")
        assert "before" in shell(UNITS[2], "hactl", "sql", "SELECT word FROM kept")
    finally:
        juju.destroy()


def refresh_with_pause(client: Client) -> None:
    """Refresh from the previous release to this version, and return when the second unit pauses."""
    client.call("stop-juju")  # This applies both changes together, as `juju refresh --config` does.
    client.call("refresh", app=APP, path=str(ROOT))
    client.call("config", app=APP, changes={"pause-after-unit-refresh": "first"})
    client.call("start-juju")
    paused = f"restart pending: paused after {UNITS[0]}; to continue: juju run {UNITS[1]} resume-refresh"
    waiting = f"restart pending: {UNITS[1]} must restart first"
    client.wait(
        # The third unit's hook may end after the second one's.
        lambda status: message(status, UNITS[1]) == paused and message(status, UNITS[2]).startswith(waiting),
        180,
        "the second unit to pause, and the third to wait for it",
    )
