"""Each unit is a separate host with its own root, service manager and packaging. The real machine is not modified."""

import os
import shutil
import socket
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju import charm_files


@pytest.fixture
def run(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        yield run


def test_a_packed_charm_runs_its_own_dispatch_and_refresh_replaces_it(run, tmp_path):
    staged = tmp_path / "staged"
    charm_files.stage(pulse_run.CHARM, staged, 0)
    (staged / "dispatch").write_text((staged / "dispatch").read_text() + "# packed\n")
    packed = tmp_path / "pulse.charm"
    with zipfile.ZipFile(packed, "w") as archive:
        for path in sorted(p for p in staged.rglob("*") if p.is_file() and "venv" not in p.parts):
            archive.write(path, path.relative_to(staged))
        link = zipfile.ZipInfo("venv")
        link.external_attr = 0o120777 << 16
        archive.writestr(link, sys.prefix)

    run.client.call("deploy", path=str(packed), name="controller")
    run.settle()
    charm = run.disk(0) / "var/lib/juju/agents/unit-controller-0/charm"
    assert "# packed" in (charm / "dispatch").read_text()
    since = len(run.hook_names(0))

    source = tmp_path / "source"
    shutil.copytree(pulse_run.CHARM, source)
    (source / "version").write_text("2")
    run.client.call("refresh", app="controller", path=str(source))
    pulse_run.until(lambda: "upgrade-charm" in run.hook_names(0, since), 30, "upgrade-charm")
    run.settle()

    assert run.hook_names(0, since) == ["upgrade-charm", "config-changed"]
    assert (charm / "version").read_text() == "2"


def test_a_socket_starts_a_service_with_its_own_user_per_connection(run):
    run.deploy()
    leaves_a_process = "id -u >&0; echo logged; setsid sleep 600 <&0 & read line"
    units = {
        "main.service": "[Unit]\nWants=echo.socket\n[Service]\nExecStart=/bin/sleep 600\n",
        "echo.socket": "[Unit]\nPartOf=main.service\n[Socket]\nListenStream=/run/echo\nSocketMode=0600\nAccept=yes\n",
        "echo@.service": f"[Service]\nExecStart=/bin/bash -c '{leaves_a_process}'\nDynamicUser=yes\n",
        "echo@.service.d/log.conf": "[Service]\nSyslogIdentifier=echo\n",
    }
    for name, text in units.items():
        (file := run.disk(0) / "etc/systemd/system" / name).parent.mkdir(exist_ok=True)
        file.write_text(text)
    run.exec(0, "systemctl", "start", "main")
    path = run.process(0) / "root/run/echo"

    with socket.socket(socket.AF_UNIX) as first, socket.socket(socket.AF_UNIX) as second:
        for client in (first, second):
            client.settimeout(20)
            client.connect(str(path))
        assert len({int(first.recv(20)), int(second.recv(20)), 0}) == 3
        first.sendall(b"end\n")
        assert first.recv(1) == b"", "a process of the service has survived, and holds the connection"

    assert "logged" in run.exec(0, "journalctl", "-t", "echo")
    assert path.stat().st_mode & 0o777 == 0o600
    run.exec(0, "systemctl", "stop", "main")
    assert not path.exists()


def test_checkout_below_tmp_works_despite_private_tmp(tmp_path):
    # As somebody has it who clones into /tmp; on this machine pytest's folder usually is there, too.
    root = Path(charm_files.__file__).parents[2]
    clone = tmp_path / "clone"
    shutil.copytree(root / "tools/localjuju", clone / "tools/localjuju", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copytree(pulse_run.CHARM, clone / "charm")
    (clone / "venv/bin").mkdir(parents=True)
    (clone / "venv/bin/python").symlink_to(Path(sys.executable).resolve())
    (clone / "venv/pyvenv.cfg").write_text(f"home = {Path(sys.executable).resolve().parent}\n")
    site = f"lib/python{sys.version_info.major}.{sys.version_info.minor}/site-packages"
    shutil.copytree(Path(sys.prefix, site, "yaml"), clone / "venv" / site / "yaml")
    for name in ("ops", "websocket", "opentelemetry", "importlib_metadata", "zipp", "typing_extensions.py"):
        found = Path(sys.prefix, site, name)
        if found.is_dir():
            shutil.copytree(found, clone / "venv" / site / name)
        elif found.exists():
            shutil.copy(found, clone / "venv" / site / name)
    program = (
        "from localjuju.client import Client\n"
        f"c = Client({str(tmp_path / 'home')!r})\n"
        "c.bootstrap()\n"
        "try:\n"
        f"    c.call('deploy', path={str(clone / 'charm')!r}, name='controller')\n"
        "    c.wait_settled(180)\n"
        "    print(c.units('controller')['controller/0']['workload-status']['current'])\n"
        "finally:\n"
        "    c.destroy()\n"
    )
    done = subprocess.run(
        [clone / "venv/bin/python", "-c", program],
        env={"PYTHONPATH": str(clone / "tools"), "PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        timeout=110,
    )

    assert (done.stdout, done.returncode) == ("active\n", 0), done.stderr
