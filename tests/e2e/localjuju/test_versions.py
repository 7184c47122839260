"""A run emulates the Juju version that it was started with."""

import subprocess
import sys
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju.client import Client, ClientError
from localjuju.models import Models
from system.typed_commands import Terminal

ROOT = Path(__file__).parents[3]
METADATA = "name: idle\ntype: charm\nstorage: {data: {type: filesystem}}\n"


def as_juju(home, *words):
    line = [sys.executable, "-m", "localjuju.cli", "--home", home, "as-juju", *words]
    return subprocess.run(line, cwd=ROOT, capture_output=True, text=True, timeout=100, check=False)


def test_an_unknown_version_is_refused(tmp_path):
    with pytest.raises(ClientError, match=r"choose 3\.6 or 4\.0"):
        Client(tmp_path).bootstrap(juju_version="2.9")


@pytest.mark.parametrize(("options", "number"), [((), "3.6.26"), (("--juju-version", "4.0"), "4.0.12")])
def test_as_juju_starts_the_requested_juju_version(tmp_path, options, number):
    assert as_juju(tmp_path, *options, "--", "juju", "version").stdout.startswith(f"{number}-")


def test_juju_4_0_reports_its_version_and_mounts_storage_by_uuid(tmp_path):
    (tmp_path / "idle/src").mkdir(parents=True)
    (tmp_path / "idle/src/charm.py").touch()
    (tmp_path / "idle/charmcraft.yaml").write_text(METADATA)
    with pulse_run.pulse_run(tmp_path, juju_version="4.0") as run:
        home, terminal = run.client.home.path, Terminal(run.client, tmp_path)
        terminal.type(f"juju deploy {tmp_path}/idle --storage data=lxd")
        run.settle()

        assert Models(home).add("other").status()["model"]["version"] == "4.0.12"
        assert "imitates Juju 4.0, not 3.6" in as_juju(home, "--juju-version", "3.6", "--", "true").stderr
        assert terminal.type("juju exec -u idle/0 'echo $JUJU_VERSION'") == "4.0.12\n"
        first = terminal.type("juju exec -u idle/0 'storage-get -s data/0 location'").strip()
        assert terminal.type(f"juju exec -u idle/0 'echo kept >{first}/file; ls -d {first}/../*/ | wc -l'") == "1\n"
        assert Path(first).parent == Path("/var/lib/juju/storage")

        terminal.type("juju remove-unit --no-prompt idle/0")
        run.settle()
        terminal.type("juju add-unit idle --attach-storage data/0")
        run.settle()

        second = terminal.type("juju exec -u idle/1 'storage-get -s data/0 location'").strip()
        assert second != first
        assert terminal.type(f"juju exec -u idle/1 'cat {second}/file'") == "kept\n"


def test_juju_4_0_ssh_needs_a_key_in_the_model(tmp_path):
    with pulse_run.pulse_run(tmp_path, juju_version="4.0") as run:
        terminal = Terminal(run.client, tmp_path)
        run.deploy()

        assert "invalid ssh key" in terminal.type("! juju add-ssh-key ~/.ssh/id_ed25519.pub 2>&1")
        assert "Permission denied" in terminal.type("! juju scp 0:/etc/hostname . 2>&1")
        terminal.add_ssh_key()
        assert terminal.type("juju ssh 0 hostname") == "juju-controller-0\n"
        assert terminal.type("juju ssh-keys").split()[0] in terminal.type("ssh-keygen -l -E md5 -f ../key.pub")
        assert "Permission denied" in terminal.type("juju remove-ssh-key mine", "! juju ssh 0 true 2>&1")


@pytest.mark.long
def test_juju_4_0_cuts_off_the_stop_hook_of_a_unit_whose_agent_has_restarted(tmp_path):
    with pulse_run.pulse_run(tmp_path, juju_version="4.0") as run:
        run.deploy()
        run.client.call("stop-juju")
        run.client.call("start-juju")
        run.hold(0, "stop")

        run.client.call("remove-unit", units=["controller/0"])
        run.wait_held(0)

        assert run.hook_names(0)[-2:] == ["broken", "stop"]
        pulse_run.until(lambda: not run.client.units("controller"), 30, "the unit is gone while its hook is held")
