"""Parsing and installing charms, systemd unit files and action parameters."""

import os
import shutil
import zipfile

import pytest

from clusters import pulse_run
from localjuju import charm_files, home
from localjuju.state import actions
from localjuju.systemd import unit_file


def test_a_source_tree_is_staged_as_charmcraft_would_pack_it(tmp_path):
    charm = charm_files.stage(pulse_run.CHARM, tmp_path / "staged", 3)

    assert (charm.name, charm.peers, charm.revision) == ("pulse", {"db-cluster": "db-cluster"}, 3)
    assert charm.options["greeting"]["default"] == "hello"
    assert set(charm.actions) == {"dawdle", "echo", "refuse", "secret"}
    names = {p.name for p in (tmp_path / "staged").iterdir()}
    assert names == {"src", "dispatch", "metadata.yaml", "config.yaml", "actions.yaml", "manifest.yaml", "venv"}
    assert (tmp_path / "staged/dispatch").stat().st_mode & 0o111


def test_a_source_tree_is_staged_without_byte_code_that_is_unfinished_or_private(tmp_path, monkeypatch):
    tree = shutil.copytree(pulse_run.CHARM, tmp_path / "tree")
    for name in ("public.pyc", "private.pyc", "unfinished.pyc.1234"):
        (tree / "src" / name).touch()
    monkeypatch.setattr(os, "access", lambda path, _mode: path.name != "private.pyc")  # Root may read every file.

    charm_files.stage(tree, tmp_path / "staged", 0)

    assert [path.name for path in (tmp_path / "staged/src").glob("*.pyc*")] == ["public.pyc"]


def test_a_packed_charm_keeps_its_modes_and_links(tmp_path):
    packed = tmp_path / "x.charm"
    with zipfile.ZipFile(packed, "w") as archive:
        for name, mode, text in (("metadata.yaml", 0o100644, "name: x"), ("dispatch", 0o100755, "#!/bin/sh\n")):
            info = zipfile.ZipInfo(name)
            info.external_attr = mode << 16
            archive.writestr(info, text)
        link = zipfile.ZipInfo("link")
        link.external_attr = 0o120777 << 16
        archive.writestr(link, "dispatch")

    charm = charm_files.stage(packed, tmp_path / "staged", 0)

    assert charm.name == "x"
    assert (tmp_path / "staged/dispatch").stat().st_mode & 0o777 == 0o755
    assert (tmp_path / "staged/link").readlink().name == "dispatch"


def test_installing_a_new_charm_preserves_ops_stored_state(tmp_path):
    charm = charm_files.stage(pulse_run.CHARM, tmp_path / "staged", 0)
    target = tmp_path / "unit"
    charm_files.install(charm, target)
    (target / ".unit-state.db").write_text("state")
    (target / "left-over").touch()

    charm_files.install(charm, target)

    assert (target / ".unit-state.db").read_text() == "state"
    assert not (target / "left-over").exists()


def test_a_charm_is_installed_while_a_restarting_service_writes_byte_code(tmp_path, monkeypatch):
    charm = charm_files.stage(pulse_run.CHARM, tmp_path / "staged", 0)
    target = tmp_path / "unit"
    charm_files.install(charm, target)
    remove_directory = os.rmdir

    def remove_and_write_byte_code(*arguments, **options):
        remove_directory(*arguments, **options)
        (target / "src/__pycache__").mkdir(parents=True, exist_ok=True)

    with monkeypatch.context() as patch:
        patch.setattr(os, "rmdir", remove_and_write_byte_code)
        charm_files.install(charm, target)

    assert (target / "src/charm.py").read_text() == (charm.folder / "src/charm.py").read_text()


@pytest.mark.parametrize("content", [None, {"dispatch": "x"}, {"metadata.yaml": "name: x"}])
def test_path_without_a_valid_charm_is_refused(tmp_path, content):
    path = tmp_path / "bad.charm"
    if content is None:
        path.write_text("not a zip")
    else:
        with zipfile.ZipFile(path, "w") as archive:
            for name, text in content.items():
                archive.writestr(name, text)

    with pytest.raises(charm_files.BadCharm):
        charm_files.stage(path, tmp_path / "staged", 0)


SERVICE = """
[Unit]
Description=Some thing
StartLimitIntervalSec=0
[Service]
Type=notify
Environment=A=1 "B=two words"
EnvironmentFile=-/etc/default/thing
ExecStartPre=-/bin/false
ExecStart=/usr/bin/thing --opt ${A} \\
  $B "quoted word"
Restart=on-failure
RestartSec=1min 500ms
TimeoutStopSec=infinity
LimitNOFILE=65536:70000
LimitCORE=infinity
Nice=-5
[Install]
WantedBy=multi-user.target
"""


def test_a_service_file_is_read_as_systemd_reads_it():
    service = unit_file.parse("thing.service", SERVICE)

    assert (service.description, service.kind, service.limit_interval) == ("Some thing", "notify", 0)
    assert service.environment == {"A": "1", "B": "two words"}
    assert service.environment_files == (("/etc/default/thing", True),)
    assert service.start_pre == (unit_file.Command(("/bin/false",), True),)
    (start,) = service.start
    assert unit_file.expand(start.argv, service.environment) == [
        *("/usr/bin/thing", "--opt", "1", "two", "words", "quoted word")
    ]
    assert (service.restart, service.restart_seconds, service.stop_seconds) == ("on-failure", 60.5, float("inf"))
    assert service.limits == {"RLIMIT_NOFILE": 65536, "RLIMIT_CORE": -1}
    assert (service.nice, unit_file.parse("x.service", "[Service]\nExecStart=/x\n").nice) == (-5, None)
    assert service.wanted_by == ("multi-user.target",)


@pytest.mark.parametrize(
    "text",
    [
        "[Service]\nType=simple\n",
        "[Service]\nExecStart=relative\n",
        "[Service]\nType=forking\nExecStart=/x\n",
        "[S]\nx\n",
        "[Service]\nExecStart=/x\nNice=-21\n",
        "[Service]\nExecStart=/x\nNice=first\n",
    ],
)
def test_a_service_that_cannot_be_run_is_refused(text):
    with pytest.raises(unit_file.BadUnitFile):
        unit_file.parse("x.service", text)


def test_failed_path_assertion_prevents_service_start(tmp_path):
    text = f"[Unit]\nAssertPathExists=!{tmp_path}/held\n[Service]\nExecStart=/x\n"
    service = unit_file.parse("x.service", text)
    assert service.unmet_assertion() == ""

    (tmp_path / "held").touch()

    assert service.unmet_assertion() == f"AssertPathExists=!{tmp_path}/held"
    assert unit_file.parse("x.service", text.replace("!", "")).unmet_assertion() == ""


@pytest.mark.parametrize(
    ("restart", "clean", "unclean_exit", "signal"),
    [
        ("no", False, False, False),
        ("always", True, True, True),
        ("on-success", True, False, False),
        ("on-failure", False, True, True),
        ("on-abnormal", False, False, True),
        ("on-abort", False, False, True),
    ],
)
def test_restart_follows_systemds_table(restart, clean, unclean_exit, signal):
    service = unit_file.parse("x.service", f"[Service]\nExecStart=/x\nRestart={restart}\n")

    def restarts(*, clean, by_signal):
        return service.restarts_after(clean=clean, by_signal=by_signal, timed_out=False)

    assert restarts(clean=True, by_signal=False) == clean
    assert restarts(clean=False, by_signal=False) == unclean_exit
    assert restarts(clean=False, by_signal=True) == signal


ACTIONS = {
    "do": {
        "params": {"n": {"type": "integer", "default": 1}, "s": {"type": "string"}, "e": {"enum": ["a", "b"]}},
        "required": ["s"],
        "additionalProperties": False,
    }
}


def test_action_parameters_are_typed_and_have_defaults():
    assert actions.parameters(ACTIONS, "do", {"s": "5", "n": "5"}) == {"s": "5", "n": 5}
    assert actions.parameters(ACTIONS, "do", {"s": "x"}) == {"s": "x", "n": 1}


@pytest.mark.parametrize(
    "given", [{}, {"s": "x", "n": "one"}, {"s": "x", "n": "true"}, {"s": "x", "z": "1"}, {"s": "x", "e": "c"}]
)
def test_invalid_action_parameters_are_rejected(given):
    with pytest.raises(actions.BadParameters):
        actions.parameters(ACTIONS, "do", given)


def test_a_socket_path_longer_than_the_kernel_allows_works(tmp_path):
    folder = tmp_path / ("x" * 120)
    folder.mkdir()
    with home.listen(folder / "api.socket"), home.connect(folder / "api.socket", 1) as connection:
        assert connection.fileno() > 0


def test_home_remove_keeps_foreign_files(tmp_path):
    ours = home.Home(tmp_path / "home")
    ours.prepare()
    (ours.path / "somebodys.txt").touch()
    ours.machines.mkdir()

    ours.remove()

    assert [p.name for p in ours.path.iterdir()] == ["somebodys.txt"]
