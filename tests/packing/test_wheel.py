"""What a user installs: the wheel, the sdist, the project from a path, and the project from a git URL."""

import contextlib
import email
import os
import platform
import re
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from engine import recipe, sources

from message_facts import has_facts
from plugins import member_processes

ROOT = Path(__file__).parents[2]
NETWORK = f"127.87.{os.getpid() % 250}."
# A wheel that is built here has the engine that `tox -e functional` tests. One from elsewhere has another compiler's.
ON_A_GIVEN_WHEEL = tuple(
    f"tests/functional/dbaccessor/{path}" for path in ("cli", "client", "dbapi", "frameworks", "standalone")
)
# Whatever depends on the version or the options of SQLite.
ON_THE_WHEEL = tuple(
    f"tests/functional/dbaccessor/{path}"
    for path in (
        "backup/test_log_content.py",
        "dqlite/test_no_statement_kills.py",
        "dqlite/test_snapshot_check.py",
        "dqlite/test_sql_features.py",
        "dqlite/test_sqlite_hooks.py",
        "member/test_deposed_leader.py",
        "test_any_content.py",
        "test_any_result.py",
        "test_released_data.py",
    )
)
# Members keep a replica only on x86_64, so other architectures leave out these tests.
WITH_A_REPLICA = tuple(
    f"tests/functional/dbaccessor/{path}"
    for path in (
        "client/local_reads",
        "client/local_transactions",
        "client/test_interruptions.py",
        "dbapi/test_regexp.py",
        "test_any_result.py",
        "test_released_data.py::test_released_members_keep_a_replaced_member_their_rows_and_their_watches",
    )
)
FEATURES = """
import dbaccessor
db = dbaccessor.connect("data", "127.87.0.1", autocommit=True, start_seconds=120)
db.execute("CREATE TABLE t (n)")
db.execute("INSERT INTO t VALUES (1), (2), (3)")
db.execute("DELETE FROM t ORDER BY n LIMIT 2")
for module in ("fts3(a)", "fts4(a)", "fts5(a)", "rtree(id, a, b)"):
    db.execute(f"CREATE VIRTUAL TABLE {module.partition('(')[0]}_table USING {module}")
print(*db.execute("SELECT n, soundex('Robert'), sqrt(4), x'41' LIKE 'A', sqlite_version() FROM t").fetchone())
"""
NEWER_SQL = """
import dbaccessor, subprocess, sys
def command(*words):
    subprocess.run([sys.executable, "-m", "dbaccessor", *words], check=True, stdout=sys.stderr)
db = dbaccessor.connect(sys.argv[1], "127.87.0.2", autocommit=True, start_seconds=120)
if sys.argv[1] == "old":
    db.execute("CREATE TABLE t (n UNIQUE CHECK (n < 1_000))")
    db.execute("CREATE INDEX i ON t (concat(n, 'x'))")
    db.execute("CREATE VIEW v AS SELECT group_concat(n ORDER BY n DESC) FROM t")
    db.execute("INSERT INTO t VALUES (1), (2)")
    db.execute("CREATE TABLE event (at DATETIME)")
    command("backup", "old", "backup.tar.gz")
    command("export", "old", "plain.sqlite")
    command("restore", "--new-cluster", "--member", "127.87.0.2", "new", "backup.tar.gz")
print(db.execute("SELECT * FROM v").scalar())
"""


@pytest.fixture(scope="module")
def wheel():
    given = os.environ.get("HA_CONTROLLER_WHEEL")
    return Path(given or subprocess.check_output([ROOT / "scripts" / "wheel"], text=True).splitlines()[-1])


@pytest.fixture
def checkout(tmp_path):
    """A copy with the changes that are not committed yet, and without anything built."""
    (tmp_path / "checkout").mkdir()
    listed = "git ls-files -z --cached --others --exclude-standard"
    copy = f'set -o pipefail; {listed} | tar --null --ignore-failed-read -cT - | tar -xC "$0"'
    subprocess.run(["bash", "-c", copy, tmp_path / "checkout"], cwd=ROOT, check=True)
    return tmp_path / "checkout"


def installed(folder, requirement):
    """Return the Python of a new venv that has this requirement."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder / "venv"], check=True)
    pip = [sys.executable, "-m", "pip", "--python", folder / "venv/bin/python"]
    subprocess.run([*pip, "install", "-q", "--no-compile", requirement], env=outside(), check=True)
    return folder / "venv/bin/python"


def outside():
    return {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}


def visits(python, readme, folder):
    """Run the first program of `readme` three times. Return what the last member to write has counted."""
    program = re.findall(r"```python\n(.*?)```", readme, re.DOTALL)[0].replace("127.0.0.", NETWORK)
    options = {"cwd": folder, "env": {}, "text": True, "stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with contextlib.ExitStack() as stack:
        members = []
        for n in "123":
            member = subprocess.Popen([*member_processes.SHELL, python, "-u", "-c", program, NETWORK + n], **options)
            members.append(stack.enter_context(member))
            stack.callback(member.kill)
        counted = max(member.stdout.readline() for member in members)
        for member in members:
            print(file=member.stdin, flush=True)
        assert [member.wait() for member in members] == [0] * 3
    return counted


def metadata(wheel):
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
        return email.message_from_string(archive.read(name).decode())


def sdist_beside(wheel):
    return wheel.with_name(f"dbaccessor-{metadata(wheel)['Version']}.tar.gz")


def test_twine_accepts_the_wheel_and_it_names_its_licences(wheel, tmp_path):
    subprocess.run(
        [installed(tmp_path, "twine"), "-m", "twine", "check", "--strict", wheel, sdist_beside(wheel)], check=True
    )

    said = metadata(wheel)
    assert "LGPL-3.0-only" in said["License-Expression"]
    assert {"LICENSE", "libdqlite.txt", "liblz4.txt", "libuv.txt"} <= {
        Path(f).name for f in said.get_all("License-File")
    }
    assert "Topic :: Database" in said.get_all("Classifier")
    assert re.findall(r"\]\((?!https://)", said.get_payload()) == [], "a relative link leads nowhere on PyPI"


def test_the_wheel_runs_both_readmes_and_has_debians_sqlite_features(wheel, tmp_path):
    python = installed(tmp_path, wheel)

    for n, readme in enumerate((metadata(wheel).get_payload(), (ROOT / "README.md").read_text())):
        (tmp_path / str(n)).mkdir()
        assert visits(python, readme, tmp_path / str(n)) == "3 visits\n"
    said = subprocess.check_output([python, "-c", FEATURES], cwd=tmp_path, env={}, text=True)
    assert said == f"3 R163 2.0 0 {sources.SQLITE.version}\n"


def test_a_schema_that_python_s_sqlite_cannot_parse_is_backed_up_and_restored(wheel, tmp_path):
    """Ubuntu 24.04's Python has SQLite 3.45, which is too old for this table."""
    python = installed(tmp_path, wheel)

    for directory in ("old", "new"):
        assert subprocess.check_output([python, "-c", NEWER_SQL, directory], cwd=tmp_path, env={}) == b"2,1\n"
    assert b"CREATE TABLE event (at DATETIME)" in (tmp_path / "plain.sqlite").read_bytes()


@pytest.mark.parametrize("source", ["{}", "git+file://{}", "git+file://{}#subdirectory=lib"])
def test_pip_installs_the_project_and_it_runs_the_readme_without_the_checkout(source, checkout, tmp_path):
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "all"]):
        subprocess.run([*git, *words], cwd=checkout, check=True)

    python = installed(tmp_path, source.format(checkout))
    checkout.rename(tmp_path / "gone")

    assert visits(python, (ROOT / "README.md").read_text(), tmp_path) == "3 visits\n"
    (packages,) = tmp_path.glob("venv/lib/*/site-packages")
    assert (packages / "dbaccessor/dqlite/libdqlite.so.0").exists()
    if source.endswith("lib"):
        assert not (packages / "ops").exists()
    else:
        subprocess.run([python.with_name("hactl"), "--version"], env={}, check=True)
        assert [f for f in ROOT.glob("lib/**/*.sql") if not (packages / f.relative_to(ROOT / "lib")).exists()] == []


def test_without_a_compiler_pip_fails_unless_it_installs_a_client(wheel, checkout, tmp_path):
    python = installed(tmp_path, wheel)
    (engine,) = tmp_path.glob(f"venv/lib/*/site-packages/{recipe.PACKAGE_PATH}")
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--no-deps", checkout / "lib"]
    bare = outside() | {"CC": "no-such-compiler", "XDG_CACHE_HOME": str(tmp_path / "cache")}

    refused = subprocess.run(install, env=bare, capture_output=True, text=True, check=False)

    assert refused.returncode != 0
    assert has_facts(refused.stderr, "no C compiler", "scripts/wheel", "HA_CONTROLLER_LIBDQLITE=none")
    assert engine.exists()
    subprocess.run(install, env=bare | {"HA_CONTROLLER_LIBDQLITE": "none"}, check=True)
    assert not engine.exists()


def install_offline(requirement, wheel, folder):
    """Install without a network and with an empty cache, into a venv that has only the dependencies."""
    python = installed(folder, wheel)
    pip = [sys.executable, "-m", "pip", "--python", python]
    for words in (["uninstall", "-qy", "dbaccessor"], ["install", "-q", "hatchling"]):
        subprocess.run([*pip, *words], env=outside(), check=True)
    command = ["unshare", "--net", *pip, "install", "--no-index", "--no-build-isolation", requirement]
    environment = outside() | {"XDG_CACHE_HOME": str(folder / "cache")}
    return python, subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.needs("namespaces")
def test_the_sdist_builds_the_engine_without_a_network_and_runs_the_readme(wheel, tmp_path):
    python, done = install_offline(sdist_beside(wheel), wheel, tmp_path)

    assert done.returncode == 0, done.stderr
    assert recipe.is_installed(*tmp_path.glob("venv/lib/*/site-packages"))
    assert visits(python, (ROOT / "README.md").read_text(), tmp_path) == "3 visits\n"


@pytest.mark.needs("namespaces")
def test_without_the_sources_pip_fails_and_names_every_archive(wheel, checkout, tmp_path):
    _, done = install_offline(checkout / "lib", wheel, tmp_path)

    assert done.returncode != 0
    assert has_facts(done.stderr, *(source.upstream_url for source in sources.ALL))


def test_pip_does_not_put_the_library_over_another_version_of_the_controller(checkout, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "controller").mkdir()
    (record := site / "ha_controller-0.4.0.dist-info").mkdir()
    (record / "METADATA").write_text("Metadata-Version: 2.1\nName: ha-controller\nVersion: 0.4.0\n")
    install = [sys.executable, "-m", "pip", "--python", tmp_path / "venv", "install", "--no-deps", checkout / "lib"]

    refused = subprocess.run(install, env=outside(), capture_output=True, text=True, check=False)

    assert "ha-controller 0.4.0 is installed" in refused.stderr
    assert not (site / "dbaccessor").exists()


def test_the_engine_builds_from_scratch_in_a_cache_whose_path_has_a_space(tmp_path):
    environment = outside() | {"XDG_CACHE_HOME": str(tmp_path / "my cache")}

    subprocess.run([sys.executable, "-m", "engine", tmp_path], cwd=ROOT, env=environment, check=True)

    assert recipe.is_installed(tmp_path)


def test_the_functional_tests_pass_on_the_wheel(wheel, checkout):
    (checkout / "lib/dbaccessor").rename(checkout.parent / "source")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(checkout / "lib")
    # Also for a program that finds the package elsewhere.
    library = {"HA_CONTROLLER_LIBDQLITE": str(checkout / "lib/dbaccessor/dqlite/libdqlite.so.0")}

    command = [sys.executable, "-m", "pytest", "-q", "-m", "not long", "-n", "4", "--timeout=300", *ON_THE_WHEEL]
    if os.environ.get("HA_CONTROLLER_WHEEL"):
        command += ON_A_GIVEN_WHEEL
    if platform.machine() != "x86_64":
        command += [f"--deselect={prefix}" for prefix in WITH_A_REPLICA]
    subprocess.run(command, cwd=checkout, env=outside() | library, check=True)
