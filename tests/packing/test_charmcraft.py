"""The real charmcraft packs the manual's examples, and a charm that matches the one the other tests assemble."""

import os
import re
import stat
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
import yaml

from clusters import charm_run
from clusters.pulse_run import until
from localjuju.client import Client
from system.typed_commands import Terminal, commands

ROOT = Path(__file__).parents[2]
ENGINE = "lib/dbaccessor/dqlite/libdqlite.so.0"
# scripts/charmcraft packs for our Python, so `dispatch` must find it first.
PYTHON = Path(sys.executable).resolve()
PLAIN = {"PATH": f"{PYTHON.parent}:/usr/sbin:/usr/bin:/sbin:/bin"}
MEMBER = """
import dbaccessor, pathlib
with dbaccessor.connect("data", "127.86.0.1", autocommit=True, start_seconds=300) as db:
    db.execute("CREATE TABLE t AS SELECT 7 AS n")
    print(db.execute("SELECT n FROM t").scalar())
db.close()
print(*{line.split()[-1] for line in pathlib.Path("/proc/self/maps").read_text().splitlines() if "libdqlite" in line})
"""


def made_by(script, *words):
    return subprocess.check_output([ROOT / "scripts" / script, *words], text=True).splitlines()[-1]


@pytest.fixture(scope="module")
def packed():
    return os.environ.get("CHARM_PATH") or made_by("charmcraft")


def content(charm):
    """Return the project's files, and the names of the Python packages with their versions."""
    with zipfile.ZipFile(charm) as archive:
        names = [name for name in archive.namelist() if not name.endswith("/")]
        own = {name: archive.read(name) for name in names if not name.startswith(("venv/", ENGINE, "manifest.yaml"))}
    return own, {
        Path(name).parent.name for name in names if name.endswith(".dist-info/METADATA") and name.count("/") == 5
    }


def test_packed_charm_has_the_files_and_packages_of_the_assembled_one(packed):
    (own, packages), (expected, pinned) = content(packed), content(made_by("pack", "--assemble"))

    assert own.keys() == expected.keys()
    assert [name for name in own if own[name] != expected[name]] == []
    assert packages == pinned
    assert yaml.safe_load(own["metadata.yaml"])["name"] == "ha-controller"


def test_packed_charm_runs_a_hook_and_a_member_on_its_own_libdqlite(packed, tmp_path):
    charm = tmp_path / "charm"
    with zipfile.ZipFile(packed) as archive:
        archive.extractall(charm)
    (charm / "dispatch").chmod(0o755)
    environment = PLAIN | {"PYTHONPATH": str(charm / "lib")}

    # Without Juju, the first hook command is as far as it gets.
    hook = subprocess.run([charm / "dispatch"], env=PLAIN, capture_output=True, text=True, check=False)
    said = subprocess.check_output([charm / "venv/bin/python", "-c", MEMBER], env=environment, cwd=tmp_path, text=True)

    assert "No such file or directory: 'juju-log'" in hook.stderr
    assert said == f"7\n{charm / ENGINE}\n"


def pack_with(lines, target):
    """Type lines that leave a charm file in the current folder, and move that file to `target`."""
    # The distribution's pip may belong to a Python that is too old.
    script = [f'pip() {{ {sys.executable} -m pip "$@"; }}', *lines, f"mv *.charm {target}"]
    subprocess.run([ROOT / "scripts" / "charmcraft", "--", "bash", "-ec", "\n".join(script)], check=True)
    # As in an assembled charm, link to our Python, which may not be a unit's `python3`.
    link = zipfile.ZipInfo("venv/bin/python")
    link.external_attr = (stat.S_IFLNK | 0o777) << 16
    with zipfile.ZipFile(target, "a") as archive:
        archive.writestr(link, str(PYTHON))


@pytest.fixture
def terminal(tmp_path):
    """A shell for a model with one controller."""
    juju = Client(tmp_path / "run")
    charm_run.bootstrap(juju)
    try:
        juju.call("deploy", path=str(ROOT), name=charm_run.APP)
        yield Terminal(juju, tmp_path)
    finally:
        juju.destroy()


def test_the_manuals_commands_pack_the_shop_and_it_takes_an_order(terminal, tmp_path):
    *pack, deploy, integrate, status, order, list_orders = commands("use-from-a-charm", "Try the example")
    pack_with(pack, tmp_path / "terminal" / "shop_amd64.charm")

    terminal.type(deploy, integrate)

    until(lambda: "database app-shop" in terminal.type(status), 300, "an active shop")
    until(lambda: terminal.type(f"{list_orders}; true").strip() == "[]", 60, "an answer from the shop")
    assert terminal.type(order, list_orders).strip() == '["1"]'


def test_the_manuals_client_charm_is_packed_and_logs_in(terminal, tmp_path):
    section = "use-the-api", "From another application"
    freeze = [line.replace("/tmp/counter", f"{tmp_path}/venv") for line in commands(*section, 1)]
    charm = tmp_path / "counter"
    copy = [f"cp -r docs/examples/model-count {charm}", f"mkdir {charm}/lib"]
    copy += [f"cp -r lib/controller lib/dbaccessor {charm}/lib", f"cd {charm}"]
    pack_with([*copy, *freeze, "charmcraft pack"], tmp_path / "counter.charm")

    terminal.type(f"juju deploy {tmp_path}/counter.charm counter", *commands(*section))

    until(lambda: re.search(r"models: .?1", terminal.type("juju run counter/0 count-models; true")), 300, "a login")
