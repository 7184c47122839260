"""A Django site uses real controllers with an application's credential, and the settings of docs/how-to/django.md."""

import concurrent.futures
import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters import hactl
from clusters.loopback import Cluster
from dbaccessor import dbapi
from dbaccessor.dqlite import udf_limits
from dbaccessor.network.tls import grants, signing
from samples.certificate_authority import NOW, put

DATABASE = "app-site"


@contextlib.contextmanager
def related(root, count, block):
    """Start controllers, and write an application's credential into `root / "site"`."""
    with Cluster(root, block=block, tls=True) as cluster:
        cluster.form(count)
        added = {"name": DATABASE, "owner": "site"}
        cluster.wait(lambda: cluster.request(0, "POST", "/databases/add-application", 30, added)[0] == 200, DATABASE)
        credential = signing.new_application_credential(NOW)
        grant = grants.Grant(DATABASE, credential.authority, max_mib=16, max_connections=64)
        for n in range(count):
            put(cluster.state_dir(n) / "tls" / grants.FILE_NAME, grants.render([grant]))
        (record,) = cluster.request(0, "GET", "/databases/records", 30)[1]["records"]
        listed = {"credentials": [{"digest": grants.digest(DATABASE, credential.authority), "record": record}]}
        assert cluster.request(0, "POST", "/databases/credentials", 30, listed)[0] == 200
        (root / "site").mkdir()
        put(root / "site" / "ca.pem", "".join([*cluster.authority.trusted, credential.authority]).encode())
        put(root / "site" / "cert.pem", credential.certificate.encode())
        put(root / "site" / "key.pem", credential.key.encode())
        put(root / "site" / "members", ",".join(map(cluster.address, range(count))).encode())
        try:
            yield cluster
        finally:
            dbaccessor.close_all()


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with related(tmp_path_factory.mktemp("site"), count=1, block=132) as cluster:
        yield cluster


def run_site(cluster, *arguments):
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join(sys.path),
        "DB_NAME": DATABASE,
        "DB_TLS": str(cluster.root / "site"),
    }
    line = [sys.executable, "-m", "programs.related_site", *arguments]
    done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout or "null")


def ask(cluster, sql):
    with contextlib.closing(dbaccessor.connect(tls=cluster.root / "site", database=DATABASE, autocommit=True)) as db:
        return db.execute(sql).scalar()


def peak_mib(cluster):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{cluster.pid(0)}/status").read_text())[1]) >> 10


def test_the_admin_and_the_date_functions_work_through_the_relation(alone):
    run_site(alone, "set-up")

    assert run_site(alone, "8") == [10]


@pytest.mark.long
def test_settings_of_the_previous_release_still_work(tmp_path):
    page = Path(__file__).parents[2] / "golden" / "released-docs" / "django.md"
    with related(tmp_path, count=1, block=133) as cluster:
        run_site(cluster, "set-up", page)

        assert run_site(cluster, "8", page) == [10]


@pytest.mark.parametrize(
    "call",
    [
        "repeat('é', {0} / 2 + 1)",
        "lpad('', {0} + 1, 'a')",
        "rpad('', {0} + 1, 'a')",
        "reverse(zeroblob({0} + 1))",
        "any_value(zeroblob({0} + 1))",
        "zeroblob({0}) REGEXP 'a'",
    ],
)
def test_a_function_refuses_a_value_above_the_limit(alone, call):
    with pytest.raises(dbapi.OperationalError, match=f"{udf_limits.MAX_CONFINED_BYTES >> 20} MiB"):
        ask(alone, f"SELECT {call.format(udf_limits.MAX_CONFINED_BYTES)}")


def test_many_calls_at_the_limit_take_little_memory(alone):
    # One wide character makes Python use four bytes for each of the others too.
    sql = f"SELECT length(lpad('😀', {udf_limits.MAX_CONFINED_BYTES}, 'a'))"
    before = peak_mib(alone)

    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        lengths = set(pool.map(lambda _: ask(alone, sql), range(32)))

    assert lengths == {udf_limits.MAX_CONFINED_BYTES}
    assert peak_mib(alone) - before < 100


def test_values_retained_by_aggregates_count_against_the_memory_limit(alone):
    kept = " + ".join(f"length(any_value(zeroblob({udf_limits.MAX_CONFINED_BYTES - n})))" for n in range(100))

    with pytest.raises(dbapi.OperationalError, match="more memory than the leader's limit"):
        ask(alone, f"SELECT {kept}")

    assert ask(alone, "SELECT any_value('next')") == "next"


@pytest.mark.long
def test_a_schema_with_djangos_functions_works_on_the_next_leader_and_after_a_restore(tmp_path):
    backup = str(tmp_path / "backup.tar")
    with related(tmp_path, count=3, block=133) as cluster:
        run_site(cluster, "set-up")
        assert run_site(cluster, "8") == [10]

        leader = cluster.leader(0)
        cluster.kill(leader)
        assert run_site(cluster, "9") == [10, 11]

        first, second = sorted({0, 1, 2} - {leader})
        hactl.ask(cluster.state_dir(first), "backup", backup)
        assert run_site(cluster, "10") == [10, 11, 12]
        cluster.kill(first, second)
        restored = hactl.run(cluster.state_dir(first), "restore", backup, "--put-aside", "--force")
        assert restored.returncode == 0, restored.stderr
        cluster.start(first)
        cluster.wait(lambda: cluster.leader(first) == first, "the restored controller leads")

        assert run_site(cluster, "11") == [10, 11, 13]
