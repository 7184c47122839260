"""The examples in the charm's how-to guides run as written. test_charm_repairs.py covers restore and recovery.

A failed action does not fail `juju run`, so each test also checks the effect.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import charm_run
from clusters.pulse_run import until
from localjuju.client import Client
from system import prometheus_server
from system.typed_commands import ROOT, Terminal, block, commands

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

UNIT = "controller/0"
CHARMS = ROOT / "tests" / "support" / "charms"
# Packing needs charmcraft. localjuju also deploys the source tree.
PACK = f"mkdir build && ln -s {ROOT} build/ha-controller_ubuntu@24.04-amd64.charm"


def wait_for_voters(client: Client, count: int) -> None:
    client.wait(lambda status: charm_run.has_voters(status, count), 300, f"{count} voters")
    client.wait_settled(180)


def python(program: str) -> str:
    """Return the command that runs a program."""
    return shlex.join([sys.executable, "-c", program])


@pytest.fixture(scope="module")
def model(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """A run with one unit. The tests leave their applications and settings in it."""
    client = Client(tmp_path_factory.mktemp("howtos") / "run")
    charm_run.bootstrap(client, update_status_interval=600)
    try:
        client.call("deploy", path=str(ROOT), name=charm_run.APP)
        wait_for_voters(client, 1)
        yield client
    finally:
        client.destroy()


@pytest.fixture
def terminal(model: Client, tmp_path: Path) -> Terminal:
    return Terminal(model, tmp_path)


def test_deploy_maintain_and_replace_units(client: Client, tmp_path: Path):
    terminal = Terminal(client, tmp_path)
    _pack, *deploy, get_cluster = commands("deploy")
    terminal.type(PACK, *deploy)
    wait_for_voters(client, 3)
    assert re.search(r"may-lose: .?1", terminal.type(get_cluster))
    (rebuild,) = commands("recover", "Rebuild the cluster")
    assert "the cluster has a quorum" in terminal.type(f"{rebuild} 2>&1")

    *stop, start = commands("deploy", "Work on a unit's machine")
    terminal.type(*stop)
    assert "stopped on purpose" in client.units(charm_run.APP)[UNIT]["workload-status"]["message"]
    terminal.type(start)
    wait_for_voters(client, 3)
    assert re.search(r"controller/1 .*leader", terminal.type(*commands("deploy", "Run a command on a unit")))

    terminal.type(*commands("deploy", "Add, remove and replace units"), answers="y\n")
    wait_for_voters(client, 3)
    assert set(client.units(charm_run.APP)) == {"controller/2", "controller/3", "controller/4"}


def test_replace_two_lost_units(client: Client, tmp_path: Path):
    terminal = Terminal(client, tmp_path)
    client.call("deploy", path=str(ROOT), name=charm_run.APP, units=3)
    wait_for_voters(client, 3)

    remove, status, add_units = commands("recover")
    terminal.type(remove, answers="y\n")
    wait_for_voters(client, 1)
    terminal.type(add_units)
    wait_for_voters(client, 3)
    assert "dropped 1, 2" in terminal.type(status)

    terminal.type(*commands("recover", "Remove lost units"))
    until(lambda: "dropped" not in terminal.type(status), 60, "the note is gone")


def test_move_the_data_to_a_storage_volume(client: Client, tmp_path: Path):
    terminal = Terminal(client, tmp_path)
    client.call("deploy", path=str(ROOT), name=charm_run.APP)
    wait_for_voters(client, 1)
    terminal.type_on(UNIT, "hactl add-model kept")

    terminal.type(PACK, *commands("deploy", "Storage"), answers="y\n")

    wait_for_voters(client, 1)
    assert "kept" in terminal.type_on("controller/1", "hactl models")
    assert "/juju/storage/" in terminal.type_on("controller/1", "readlink /var/lib/ha-controller")


def test_troubleshoot_and_use_the_control_socket(terminal: Terminal):
    uuid = json.loads(terminal.type_on(UNIT, "hactl add-model staging --format json"))["uuid"]
    status, machines = commands("reference/control-socket")
    (untie,) = commands("troubleshoot", "Machines of a model")

    assert "cluster healthy" in terminal.type(*commands("troubleshoot"))
    assert json.loads(terminal.type_on(UNIT, status))["state"] == "serving"
    assert json.loads(terminal.type_on(UNIT, machines))["machines"] == []
    assert "0 rows" in terminal.type_on(UNIT, f"{untie.replace('UUID', uuid)} --yes")


def test_register_call_the_api_and_manage_users(terminal: Terminal):
    registration, _pipx, register, status = commands("users")
    string = terminal.type_on(UNIT, registration).strip()

    terminal.type_in_network(register, answers=f"{string}\ncorrect horse battery\n")

    assert "cluster healthy" in terminal.type_in_network(status)
    assert "'controller'" in terminal.type_in_network(python(block("use-the-api", "From Python")))
    assert re.search(r"ann +login", terminal.type_on(UNIT, *commands("users", "Manage users")))
    assert "ann" not in terminal.type_on(UNIT, "hactl users")


def test_choose_the_networks(model: Client, terminal: Terminal):
    def spaces() -> dict[str, object]:
        return json.loads(terminal.type_on(UNIT, "hactl spaces --format json"))

    terminal.type_on(UNIT, *commands("networks", "The management space"))
    assert spaces()["management-space"] == "mgmt"

    terminal.type("juju add-space database 10.77.0.0/24", "juju add-space mgmt 10.88.0.0/24")
    model.call("add-address", unit=UNIT, cidr="10.88.0.10/24")
    terminal.type(*commands("networks"))
    until(lambda: re.findall(r"10\.[\d.]+", str(spaces()["agents"])) == ["10.88.0.10"], 90, "agents use the space")


def test_curl_trusts_the_certificate_of_a_related_authority(model: Client, terminal: Terminal):
    def issued() -> list[dict[str, str]]:
        relations = model.call("show-unit", unit=UNIT)[UNIT]["relation-info"]
        (bag,) = (relation["application-data"] for relation in relations if relation["endpoint"] == "certificates")
        return json.loads(bag.get("certificates", "[]"))

    integrate, curl = commands("certificates")
    curl = curl.replace("10.0.0.4", "10.77.0.10")
    terminal.type(f"juju deploy {CHARMS / 'signer'} self-signed-certificates", integrate)
    until(issued, 120, "a certificate")
    terminal.type("cat > company.pem", answers=issued()[0]["ca"])

    until(lambda: terminal.type_in_network(f"{curl}\ntrue").strip() == "ok", 90, "curl accepts the certificate")

    _vault, configure = commands("certificates", number=1)
    terminal.type(configure.replace("@company.pem", '"$(cat company.pem)"'))  # Only Juju's own client reads @FILE.
    by_name = curl.replace("https://10.77.0.10", "--resolve api.example.com:17070:10.77.0.10 https://api.example.com")
    until(lambda: terminal.type_in_network(f"{by_name}\ntrue").strip() == "ok", 90, "the certificate has the name")


def test_charm_gets_a_database_and_replaces_its_credential(model: Client, terminal: Terminal, tmp_path):
    page = "use-from-a-charm"
    charm = tmp_path / "shop"
    shutil.copytree(ROOT / "lib" / "charms", charm / "lib" / "charms")
    (charm / "src").mkdir()
    (charm / "src" / "charm.py").write_text(block(page, "In your charm") + "ops.main(Shop)\n")
    (charm / "metadata.yaml").write_text("name: shop\nrequires:\n  controller: {interface: controller, limit: 1}\n")
    terminal.type(f"juju deploy {charm}", *commands(page))
    model.wait_settled(180)
    until(lambda: model.exec("shop/0", ["ls", "/var/lib/shop/database/members"]).returncode == 0, 90, "the files")

    assert "app-shop" in terminal.type(*commands("manage-databases", "List the databases"))

    show, remove = commands(page, "Replace a credential")
    secret = terminal.type(show).split()[-1]
    terminal.type(remove.replace("SECRET", secret))
    model.call("update-status", unit=UNIT)
    until(lambda: secret not in terminal.type(show), 60, "a new credential")


def test_back_up_and_restore_into_a_new_deployment(model: Client, terminal: Terminal, client: Client, tmp_path: Path):
    client.call("deploy", path=str(ROOT), name=charm_run.APP)
    terminal.type_on(UNIT, "hactl add-model saved")
    name = re.findall(r"[\w.-]+\.tar", terminal.type(*commands("backup")))[0]
    model.wait_settled(120)
    assert "03:30" in terminal.type_on(UNIT, "cat /etc/systemd/system/ha-controller-backup.timer")
    wait_for_voters(client, 1)
    original, copy = (charm_run.state_dir(run, UNIT).with_name("ha-controller-backups") for run in (model, client))
    shutil.copytree(original, copy, dirs_exist_ok=True)
    (tmp_path / "new").mkdir()
    new = Terminal(client, tmp_path / "new")

    new.type(*(line.replace("NAME", name) for line in commands("backup", "Restore", 1)))

    wait_for_voters(client, 1)
    assert "saved" in new.type_on(UNIT, "hactl models")


def test_watch_the_cluster_and_relate_an_agent(model: Client, terminal: Terminal, tmp_path: Path):
    watch, history, integrate = commands("monitor", "Watch the charm's cluster")
    agent = tmp_path / "agent"
    (agent / "src").mkdir(parents=True)
    (agent / "src" / "charm.py").write_text("")
    (agent / "metadata.yaml").write_text("name: agent\nrequires:\n  cos-agent: {interface: cos_agent}\n")
    terminal.type_on(UNIT, "hactl add-user watched")

    assert terminal.type_on(UNIT, f"timeout --signal INT 10 {watch}\ntrue").count("cluster healthy") > 1
    assert "watched" in terminal.type_on(UNIT, history)
    terminal.type(f"juju deploy {agent} opentelemetry-collector", integrate)
    until(lambda: "HAControllerNoLeader" in terminal.type("juju show-unit opentelemetry-collector/0"), 90, "the rules")


def test_prometheus_scrapes_the_api(client: Client, tmp_path: Path):
    terminal = Terminal(client, tmp_path)
    client.call("deploy", path=str(ROOT), name=charm_run.APP)
    wait_for_voters(client, 1)
    registration = terminal.type_on(UNIT, "hactl registration").strip()
    terminal.type_in_network("hactl register --name prod", answers=f"{registration}\ncorrect horse battery\n")
    folder = tmp_path / "prometheus"
    folder.mkdir()
    shutil.copy(charm_run.state_dir(client, UNIT) / "tls" / "ca.pem", folder)
    shutil.copy(ROOT / "src" / "prometheus_alert_rules" / "ha-controller.rules", folder)
    (folder / "password").write_text("correct horse battery\n")
    config = block("monitor", "Prometheus without a relation").replace("/etc/prometheus", str(folder))
    (folder / "prometheus.yml").write_text(f"{config.replace('10.0.0.4', '10.77.0.10')}global: {{scrape_interval: 1s}}")
    server = [prometheus_server.program("prometheus"), "--web.listen-address=127.0.0.1:9090"]
    server += [f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"]
    query = f"{prometheus_server.program('promtool')} query instant http://127.0.0.1:9090 ha_controller_db_has_leader"

    with subprocess.Popen(client.inside(server)) as prometheus:
        try:
            until(lambda: "=> 1" in terminal.type_in_network(f"{query}; true"), 60, "a sample from the controller")
        finally:
            prometheus.terminate()


@pytest.mark.needs("sqlite3")
def test_install_configure_and_repeat_a_job_and_copy_its_rows_back(client: Client, tmp_path: Path):
    page = "run-a-job"
    terminal = Terminal(client, tmp_path)
    client.call("deploy", path=str(ROOT), name=charm_run.APP)
    declared = '@job(settings={"url": None, "limit": 10}, secrets=["token"], '
    shows_settings = '    print(run.settings["url"], run.settings["limit"], len(run.settings["token"]))\n'
    terminal.type("cat > census.py", answers=block(page, "Write it").replace("@job(", declared) + shows_settings)
    terminal.type("cat > pyproject.toml", answers=block(page, "Install it"))
    terminal.type("echo 1234567 > token.txt")
    terminal.add_ssh_key()
    wait_for_voters(client, 1)

    build, *install = commands(page, "Install it", 1)
    # pip reads 0 as "no isolation".
    terminal.type(f"PIP_NO_INDEX=1 PIP_NO_BUILD_ISOLATION=0 PIP_NO_CACHE_DIR=1 {sys.executable} -m {build}")
    assert "census" in terminal.type(*install)
    terminal.type(" && ".join(commands(page, "Give it settings and secrets")))
    client.wait_settled(120)

    list_failed_runs, run_slot = commands(page, "Repeat a run", 1)
    assert "failed:" not in terminal.type(f"{list_failed_runs} 2>&1")
    # The page's slot has no failed run here.
    assert "https://example.com 20 7" in terminal.type(f"{run_slot} force=true")
    sql = "hactl sql --namespace job-census"
    list_slots = f"{sql} 'SELECT unixepoch(slot) FROM census'"
    assert "1746329400" in terminal.type_on(UNIT, list_slots)

    timeline, save, extract, insert = (
        " && ".join(commands("undo-a-delete", "With the charm", number)) for number in range(4)
    )
    until(lambda: re.search(r" [1-9]\d*\s*$", terminal.type(timeline)), 60, "the history has the rows")
    terminal.type_on(UNIT, f"{sql} --write --yes 'DELETE FROM census'")
    *_, at = re.findall(r"(\S+) +[1-9]\d*$", terminal.type(timeline), re.MULTILINE)
    terminal.type(re.sub(r"--at \S+", f"--at {at}", save))
    terminal.type_in_network(extract)
    terminal.type(insert)
    assert "1746329400" in terminal.type_on(UNIT, list_slots)


def test_controller_gets_the_settings_for_lxd(client: Client, tmp_path: Path):
    """Nothing listens at the address. tests/machines starts containers on a real LXD."""
    terminal = Terminal(client, tmp_path)
    client.call("deploy", path=str(ROOT), name=charm_run.APP)
    wait_for_voters(client, 1)
    (openssl,) = (line for line in commands("lxd", "Prepare LXD") if line.startswith("openssl"))
    terminal.type(openssl, "cp client.crt server.crt")

    terminal.type(" && ".join(commands("lxd", "Add a machine")).replace("10.0.0.1", "127.0.0.1"))

    until(lambda: "cannot reach LXD" in terminal.type_on(UNIT, "hactl machines"), 90, "the controller calls LXD")


def test_drive_localjuju_from_python(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys):
    home = tmp_path / "run"
    program = block("../tools/localjuju/README", "Drive a run from Python").replace("/tmp/run", str(home))
    monkeypatch.chdir(ROOT)

    try:
        exec(program, {})
    finally:
        Client(home).destroy()

    assert "controller/0" in capsys.readouterr().out
