"""The unit files in docs/examples/systemd, installed as documented on three machines with a real systemd."""

import importlib.metadata
import sys
import tarfile
import time
from pathlib import Path

import pytest

from dbaccessor import authority
from system import real_lxd, typed_commands

ROOT = Path(__file__).parents[2]
DEPENDENCIES = ("cffi", "cryptography", "msgspec", "prometheus-client", "pycparser", "pyyaml")
SITE = f"opt/shop/lib/python3.{sys.version_info.minor}/site-packages"
COMMAND = "#!/opt/shop/bin/python\nfrom dbaccessor.cli.entry_point import main\nraise SystemExit(main())\n"
DBACCESSOR = "runuser -u shop -- /opt/shop/bin/dbaccessor --state-dir /var/lib/shop"


class Machine:
    def __init__(self, name):
        self.name = name

    def _shell(self, script):
        return real_lxd.lxc("exec", self.name, "--", "sh", "-ec", script, check=False)

    def _describe(self, done):
        return f"{done}\n{self._shell('journalctl -n 30 -u shop-member -u shop-backup').stdout}"

    def run(self, *lines):
        done = self._shell("\n".join(lines))
        assert done.returncode == 0, self._describe(done)
        return done.stdout.strip()

    def until(self, script):
        deadline = time.monotonic() + 180
        while (done := self._shell(script)).returncode:
            assert time.monotonic() < deadline, self._describe(done)
            time.sleep(1)
        return done.stdout.strip()

    def show(self, name):
        return self.run(f"systemctl show shop-member --value --property {name}")

    def get(self, path):
        return self.run(f"curl --silent --fail http://127.0.0.1:17667{path}")

    def follow(self, heading):
        self.run(*typed_commands.commands("run-as-a-service", heading))


def pack(folder):
    """Return a tar with what the operator brings. It stands in for pip, because the machines may have no network."""
    authority.found(folder / "secret")
    (folder / "command").write_text(COMMAND)
    (folder / "command").chmod(0o755)
    with tarfile.open(folder / "files.tar", "w", dereference=True) as tar:
        tar.add(ROOT / "lib" / "dbaccessor", f"{SITE}/dbaccessor")
        for name in DEPENDENCIES:
            for file in importlib.metadata.files(name):
                if ".." not in file.parts and file.locate().exists():
                    tar.add(file.locate(), f"{SITE}/{file}")
        tar.add(folder / "command", "opt/shop/bin/dbaccessor")
        tar.add(folder / "secret" / authority.FILE_NAME, "root/authority.json")
        tar.add(ROOT / "docs" / "examples" / "systemd", "root")
    return folder / "files.tar"


@pytest.fixture
def machines(cluster_uuid, tmp_path):
    """Three machines, prepared up to the page's first command."""
    files = pack(tmp_path)
    made = [Machine(f"shop-{cluster_uuid[:8]}-{n}") for n in range(3)]
    for machine in made:
        tag = f"user.ha-controller.cluster={cluster_uuid}"
        real_lxd.lxc("launch", real_lxd.setting("image"), machine.name, "--config", tag)
        real_lxd.lxc("file", "push", str(files), f"{machine.name}/root/")
    addresses = [machine.until("ip -4 address show eth0 | grep -oP 'inet \\K[0-9.]+'") for machine in made]
    for machine, address in zip(made, addresses, strict=True):
        machine.until("systemctl is-active multi-user.target")
        machine.run(
            "python3 -m venv --without-pip /opt/shop",
            "tar -x --no-same-owner -f files.tar -C /",
            f"sed -i 's/_ADDRESS=.*/_ADDRESS={address}/; s/_MEMBERS=.*/_MEMBERS={','.join(addresses)}/' member.env",
        )
    return made


def test_the_units_serve_and_back_up_through_restarts_and_a_lost_quorum(machines):
    first, second, third = machines
    first.follow("Run the member as a service")
    first.until("systemctl show shop-member --value --property StatusText | grep respond")
    real_lxd.lxc("restart", first.name)
    first.until("systemctl is-active multi-user.target")
    first.until("systemctl show shop-member --value --property StatusText | grep respond")
    assert first.show("ActiveState") == "activating"
    second.follow("Run the member as a service")
    third.follow("Run the member as a service")
    for machine in machines:
        machine.until("systemctl is-active shop-member")
    first.run(f"{DBACCESSOR} sql --write 'CREATE TABLE t AS SELECT 42 AS a'")

    first.follow("Back up every night")
    assert first.run("systemd-analyze verify /etc/systemd/system/shop-* 2>&1") == ""
    assert "ha_controller_backup_last_timestamp_seconds" in first.get("/metrics")
    # The timer catches up on a missed night. Only its random delay is taken out.
    first.run(
        "systemctl stop shop-backup.timer",
        "sed -i /RandomizedDelaySec/d /etc/systemd/system/shop-backup.timer",
        "touch -d '2 days ago' /var/lib/systemd/timers/stamp-shop-backup.timer",
    )
    first.until(f"{DBACCESSOR} status")
    real_lxd.lxc("restart", first.name)
    first.until("test $(ls /var/backups/shop | wc -l) = 2")

    second.run("systemctl kill --signal KILL shop-member")
    second.until("systemctl show shop-member | grep -x NRestarts=1 && systemctl is-active shop-member")
    for machine in (second, third):
        machine.run("systemctl stop shop-member")
        assert machine.show("Result") == "success"
    first.until(f"! {DBACCESSOR} ready")
    assert first.get("/livez") == "alive"
    first.run("! timeout 100 systemctl start shop-backup")
    assert first.run("ls -A /var/backups/shop | wc -l") == "2"
    assert first.run("systemctl show shop-backup --value --property SubState") == "auto-restart"

    third.run("systemctl start --no-block shop-member")
    second.run("systemctl start shop-member")
    assert second.run(f"{DBACCESSOR} sql 'SELECT a FROM t'").split() == ["a", "42"]
    assert first.show("NRestarts") == "0"
