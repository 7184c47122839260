"""controllerd as a service: its unit file, when it is restarted, and what a removal leaves."""

import configparser
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import installed_copy
import paths
import workload
from backup import schedule
from dbaccessor.support import files
from fakes.charm_machine import Machine, state
from jobs import services
from message_facts import has_facts
from options import Options

UNIT = "control/0"
TRY_START = installed_copy._try_start


def service(machine: Machine) -> configparser.RawConfigParser:
    """The unit file as an INI reader sees it; of repeated keys, the environment alone matters and is read apart."""
    parser = configparser.RawConfigParser(strict=False)
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    parser.read_string(paths.UNIT_FILE.read_text())
    return parser


def environment(text: str) -> dict[str, str]:
    lines = [line.removeprefix("Environment=") for line in text.splitlines() if line.startswith("Environment=")]
    return dict(shlex.split(line)[0].split("=", 1) for line in lines)


def test_the_service_runs_controllerd_from_a_copy_of_the_charms_python_and_code(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    (copy,) = paths.CODE_DIR.iterdir()

    command = service(machine)["Service"]["ExecStart"]
    variables = environment(paths.UNIT_FILE.read_text())
    files = f"--state-dir {paths.STATE_DIR} --start-permit {paths.START_PERMIT}"
    jobs = f"--jobs-dir {paths.JOBS_DIR} --jobs-socket {paths.JOBS_SOCKET}"
    assert command == f"{copy}/venv/bin/python -m controller.daemon {files} {jobs} --log-level info"
    assert variables["PYTHONPATH"] == f"{copy}/lib"
    assert (copy / "lib/controller/daemon.py").read_text() == "version = 1\n"


def test_service_always_restarts_and_starts_at_boot(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    parsed = service(machine)
    assert parsed["Service"]["Restart"] == "always"
    assert 0.1 <= float(parsed["Service"]["RestartSec"]) <= 0.5
    assert parsed["Unit"]["StartLimitIntervalSec"] == "0"
    assert parsed["Install"]["WantedBy"] == "multi-user.target"


def test_refresh_enables_the_service_at_boot_and_remove_disables_it(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    link = paths.UNIT_FILE.parent / "multi-user.target.wants" / workload.SERVICE
    link.unlink()
    paths.UNIT_FILE.write_text(paths.UNIT_FILE.read_text().partition("[Install]")[0])

    assert workload.install(machine.charm_dir, UNIT, Options()), "the service must be restarted"
    assert link.readlink() == paths.UNIT_FILE

    workload.remove()
    assert not link.is_symlink()


def test_service_stop_allows_handover_and_signals_only_the_main_process(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    parsed = service(machine)
    assert (parsed["Service"]["TimeoutStopSec"], parsed["Service"]["KillMode"]) == ("40", "mixed")
    assert int(parsed["Service"]["LimitNOFILE"]) >= 65536


def test_service_cannot_dump_core_even_to_a_pipe(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    assert service(machine)["Service"]["LimitCORE"] == "1"


def test_service_has_raised_cpu_priority(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    parsed = service(machine)
    assert int(parsed["Service"]["Nice"]) < 0
    assert int(parsed["Service"]["CPUWeight"]) > 100


def test_controllerd_can_ask_for_a_hook(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    command = shlex.split(environment(paths.UNIT_FILE.read_text())["HA_CONTROLLER_NOTIFY"])
    assert command[:3] == ["juju-exec", "-u", UNIT]
    assert command[3:] == ["JUJU_DISPATCH_PATH=hooks/db-state-changed", f"{machine.charm_dir}/dispatch"]


def test_hactl_on_the_path_runs_the_charm_s_client_with_all_arguments(machine: Machine):
    cli = machine.charm_dir / "lib" / "controller" / "cli.py"
    cli.write_text("import sys; print(sys.argv[1:])")
    (cli.parent / "__init__.py").write_text("")
    workload.install(machine.charm_dir, UNIT, Options())

    ran = subprocess.run([paths.HACTL, "status", "--format", "two words"], capture_output=True, text=True, check=True)

    assert ran.stdout.strip() == "['status', '--format', 'two words']"


def test_installing_again_changes_nothing(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())

    assert not workload.install(machine.charm_dir, UNIT, Options())

    assert machine.systemd.calls == ["daemon-reload"]


def test_a_restart_stays_due_until_it_was_done(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    machine.systemd.running = True
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")

    assert [workload.install(machine.charm_dir, UNIT, Options()) for _ in range(2)] == [True, True]
    machine.systemd.refuses = True
    with pytest.raises(machine.systemd.SystemdError):
        workload.ensure_running(restart=True)
    assert workload.install(machine.charm_dir, UNIT, Options())
    machine.systemd.refuses = False
    workload.ensure_running(restart=True)

    assert not workload.install(machine.charm_dir, UNIT, Options())


def started_version() -> str:
    """Return the code that systemd would start now."""
    return Path(environment(paths.UNIT_FILE.read_text())["PYTHONPATH"], "controller/daemon.py").read_text()


def test_a_crash_starts_the_old_code_until_the_charm_restarts_the_service(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    machine.systemd.running = True
    for version in (2, 3):
        (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text(f"version = {version}\n")
        workload.install(machine.charm_dir, UNIT, Options())
    assert started_version() == "version = 1\n"
    assert len(list(paths.CODE_DIR.glob("*/lib"))) == 2

    workload.ensure_running(restart=True)

    assert started_version() == "version = 3\n"
    assert len(list(paths.CODE_DIR.iterdir())) == 1
    workload.remove()
    assert not paths.CODE_DIR.exists()


def test_a_unit_file_that_runs_from_the_charm_directory_is_replaced_immediately(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    (copy,) = paths.CODE_DIR.iterdir()
    paths.UNIT_FILE.write_text(paths.UNIT_FILE.read_text().replace(str(copy), str(machine.charm_dir)))
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    machine.systemd.calls.clear()

    assert workload.install(machine.charm_dir, UNIT, Options())

    assert environment(paths.UNIT_FILE.read_text())["PYTHONPATH"].startswith(str(paths.CODE_DIR))
    assert machine.systemd.calls == ["daemon-reload"]


def test_a_copy_that_would_fill_the_disk_is_not_made(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(installed_copy, "_RESERVED_BYTES", 1 << 60)

    with pytest.raises(installed_copy.CannotStart, match="MiB free"):
        workload.install(machine.charm_dir, UNIT, Options())

    assert not list(paths.CODE_DIR.iterdir())


def test_old_code_is_kept_while_a_command_runs_from_it(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    (old,) = paths.CODE_DIR.iterdir()
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    command = [old / "venv/bin/python", "-c", "import sys; print(flush=True); sys.stdin.read()"]

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        workload.install(machine.charm_dir, UNIT, Options())
        workload.ensure_running(restart=True)
        assert old.exists()
    workload.install(machine.charm_dir, UNIT, Options())

    assert not old.exists()


def test_code_that_cannot_start_replaces_nothing(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(installed_copy, "_try_start", TRY_START)
    workload.install(machine.charm_dir, UNIT, Options())
    before = paths.UNIT_FILE.read_text(), paths.HACTL.read_text(), list(paths.CODE_DIR.iterdir())
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("import missing_package\n")

    out = machine.run(machine.context.on.install(), state(None))

    assert out.unit_status.name == "blocked"
    assert has_facts(out.unit_status.message, "missing_package", "refresh")
    assert (paths.UNIT_FILE.read_text(), paths.HACTL.read_text(), list(paths.CODE_DIR.iterdir())) == before


@pytest.mark.parametrize(("event", "status"), [("hooks/upgrade-charm", 0), ("hooks/stop", 1), ("actions/run-job", 1)])
def test_a_charm_for_another_python_blocks_the_unit_and_fails_only_where_it_must(tmp_path: Path, event, status):
    (tmp_path / "ops" / "__pycache__").mkdir(parents=True)
    (tmp_path / "status-set").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "status-set").chmod(0o755)
    variables = {"PATH": str(tmp_path), "PYTHONPATH": str(tmp_path), "JUJU_DISPATCH_PATH": event}
    command = [sys.executable, "-S", Path(workload.__file__).with_name("charm.py")]

    hook = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    assert hook.returncode == status
    assert has_facts(hook.stdout, "blocked", "another base", "refresh")


def test_restart_due_is_written_before_the_unit_file(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    workload.install(machine.charm_dir, UNIT, Options())
    (machine.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 2\n")
    written: list[str] = []
    replace = files.replace

    def watched(path: Path, content: bytes, *, mode: int = 0o600) -> bool:
        changed = replace(path, content, mode=mode)
        written.extend([path.name] if changed else [])
        return changed

    monkeypatch.setattr(files, "replace", watched)
    workload.install(machine.charm_dir, UNIT, Options())

    assert written == ["hactl", "restart-due", "next.service"]


@pytest.mark.parametrize("change", ["module", "new module", "schema", "library"])
def test_changed_service_code_requires_a_restart(machine: Machine, change: str):
    workload.install(machine.charm_dir, UNIT, Options())
    lib = machine.charm_dir / "lib" / "controller"

    match change:
        case "module":
            (lib / "daemon.py").write_text("version = 2\n")
        case "new module":
            (lib / "extra.py").write_text("")
        case "schema":
            (lib / "0002.sql").write_text("")
        case _:
            folder = machine.charm_dir / "lib" / "dbaccessor" / "dqlite"
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "libdqlite.so.0").write_text("new")

    assert workload.install(machine.charm_dir, UNIT, Options())


def test_another_engine_requires_a_restart(machine: Machine):
    engine = machine.charm_dir / "lib/dbaccessor/dqlite/libdqlite.so.0"
    engine.parent.mkdir(parents=True)
    engine.write_text("old")
    workload.install(machine.charm_dir, UNIT, Options())

    engine.write_text("new")

    assert workload.install(machine.charm_dir, UNIT, Options())


def test_only_the_charms_own_packages_count_as_code(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    workload.install(machine.charm_dir, UNIT, Options())
    package = machine.charm_dir / "venv/lib/python3.12/site-packages/ops-1.dist-info"

    monkeypatch.setattr(sys, "version", f"{sys.version} with a security update")
    package.mkdir(parents=True)  # What a refresh leaves of an earlier version.
    assert not workload.install(machine.charm_dir, UNIT, Options())

    (package / "METADATA").touch()
    assert workload.install(machine.charm_dir, UNIT, Options())


@pytest.mark.needs("perl")
def test_needrestart_spares_runs_backups_and_a_pending_refresh(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    spared = [services.SERVICE.replace("@", "@3-17-0"), schedule.SERVICE, f"{machine.charm_dir}/lib/libdqlite.so.0"]
    program = """
        defined(do shift) or die $@;
        @rules = (grep(!$nrconf{override_rc}{$_}, keys %{$nrconf{override_rc}}), @{$nrconf{blacklist_mappings}});
        for $name (@ARGV) { print "$name\n" if grep { $name =~ $_ } @rules }
    """
    command = ["perl", "-e", program, paths.NEEDRESTART, *spared, workload.SERVICE, "/usr/lib/libssl.so.3"]

    assert subprocess.check_output(command, text=True).splitlines() == spared


def test_change_outside_the_service_code_requires_no_restart(machine: Machine):
    workload.install(machine.charm_dir, UNIT, Options())
    (machine.charm_dir / "README.md").write_text("new")
    (machine.charm_dir / "lib" / "controller" / "daemon.cpython-311.pyc").write_text("")

    assert not workload.install(machine.charm_dir, UNIT, Options())


@pytest.mark.parametrize(
    ("running", "restart", "calls"),
    [
        (False, False, ["start ha-controller.service"]),
        (False, True, ["start ha-controller.service"]),
        (True, False, []),
        (True, True, ["restart ha-controller.service"]),
    ],
)
def test_the_service_is_started_or_restarted_only_when_necessary(
    machine: Machine, running: bool, restart: bool, calls: list[str]
):
    machine.systemd.running = running

    assert workload.ensure_running(restart=restart) is bool(calls)

    assert machine.systemd.calls == calls


def test_two_removals_in_one_second_lose_no_data(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(workload.time, "strftime", lambda *_: "20260101T000000Z")
    for n in range(3):
        machine.state_dir.mkdir(exist_ok=True)
        (machine.state_dir / "data").write_text(str(n))
        told = workload.remove()
        aside = Path(told.removeprefix("data kept in ").partition(",")[0])
        assert (aside / "data").read_text() == str(n)


def test_removing_what_was_never_installed_is_fine(machine: Machine):
    shutil.rmtree(machine.state_dir)

    assert workload.remove() == "no data is left on this machine"
    assert machine.systemd.calls == []


# Asking Juju for one more hook.


@pytest.fixture
def real_asking(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    return tmp_path


@pytest.mark.parametrize("has_setsid", [True, False])
def test_hook_request_runs_outside_the_current_hook_context(real_asking: Path, monkeypatch, has_setsid: bool):
    spawn = os.posix_spawnp

    def spawn_without_setsid(*args, **kwargs):
        if "setsid" in kwargs:
            raise NotImplementedError
        return spawn(*args, **kwargs)

    monkeypatch.setattr(os, "posix_spawnp", spawn if has_setsid else spawn_without_setsid)
    told = real_asking / "told"
    os.mkfifo(told)
    program = real_asking / "juju-exec"
    program.write_text(f'#!/bin/sh\necho "context=$JUJU_CONTEXT_ID $*" >{told}\n')
    program.chmod(0o755)
    monkeypatch.setenv("JUJU_CONTEXT_ID", "control/0-update-status-1")

    workload.ask_for_hook(Path("/charm"), UNIT)

    assert told.read_text() == "context= -u control/0 JUJU_DISPATCH_PATH=hooks/db-state-changed /charm/dispatch\n"


def test_missing_juju_exec_does_not_fail_the_hook(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    monkeypatch.setenv("PATH", str(tmp_path))

    workload.ask_for_hook(Path("/charm"), UNIT)
