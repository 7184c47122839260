"""The units of a release continue with their models, users, applications and jobs, from their disks or a backup."""

import ast
import hashlib
from pathlib import Path

import pytest

from message_facts import has_facts
from system import private_network

RELEASED = Path(__file__).parents[3] / "golden" / "released-data"
USERS = {"admin": "not registered", "ann": "registered", "bob": "disabled"}
PACKAGES = {"census": "aafd7e04e97f9cf7", "ledger": "13699d4608a8a204", "tally": "f5cd440015931ad6"}
JOBS = {
    ("audit", ""): ("every 10 s", False),
    ("post", ""): ("every 60 s", True),
    ("sweep", "controller"): ("30 3 * * * UTC", False),
    ("sweep", "prod"): ("30 3 * * * UTC", True),
    ("tally", ""): ("every 60 s", False),
    ("weekend", ""): ("0 8 * * SAT,SUN Europe/Berlin", False),
}
VALUES = [(1, "café ☕ 漢字", 0.1, "X'00FF'"), (2, None, -1e308, "NULL"), (2**63 - 1, "", 3.0, "X''")]

# The samples have no private keys, so each unit gets a new certificate.
START = """
import gzip, pathlib, re, subprocess, sys
from clusters import hactl, offline
from clusters.cut_cluster import CutCluster
from controller.unit import old_storage
from dbaccessor.network.tls import grants
from samples import job_files

def ask(path, **body):
    status, answer = cluster.request(first, "POST" if body else "GET", path, 25, body or None)
    assert status == 200, answer
    return answer

def show(subcommand):
    return hactl.run(cluster.state_dir(first), subcommand).stdout

def rows(name, sql):
    return [tuple(row) for row in ask("/sql", namespace=name, sql=sql)["rows"]]

def unpack(n):
    return ["tar", "xf", folder / f"{prefix}-{n}.tar.gz", "-C", cluster.state_dir(n)]

def unzip(name):
    (root / name).write_bytes(gzip.decompress((folder / f"{name}.gz").read_bytes()))
    return str(root / name)

def values(name):
    return rows(name, "SELECT n, word, x, quote(b) FROM released")

def runs(name):
    return ask("/jobs/runs", name=name, limit=500)["runs"][::-1]

folder, source, packages, *hosts = pathlib.Path(sys.argv[1]), *sys.argv[2:]
prefix = source if source in ("replacing", "lost") else "charm"
ids = sorted(int(file.name.removeprefix(f"{prefix}-").split(".")[0]) for file in folder.glob(f"{prefix}-*.tar.gz"))
first = ids[0]
with job_files.open_folder() as root, CutCluster(root, prefix="10.77.0") as cluster:
    cluster.address = lambda n: f"10.77.0.{hosts[ids.index(n)]}"
    numbers = [first] if source.startswith("backup") else ids
    if not source.startswith("backup"):
        for n in numbers:
            cluster.state_dir(n).mkdir(mode=0o700)
            subprocess.run(unpack(n), check=True)
            cluster.certify(n)
    else:
        cluster.configure([first], **{"bootstrap-controller": str(first)})
        options = ["--new-cluster", *["--partial"] * (source == "backup-partial")]
        restored = offline.hactl("restore", unzip(f"{source}.tar"), "--into", cluster.state_dir(first), *options)
        assert restored.returncode == 0 and packages in restored.stdout + restored.stderr, restored
        # The charm writes this file, so a backup lacks it.
        subprocess.run([*unpack(first), "./job-settings.json"], check=True)
    if source == "replacing":  # Copied directories would wait for the two controllers that the sample lacks.
        recovered = offline.hactl("recover", *map(cluster.state_dir, ids), "--into", cluster.state_dir(5), "--apply")
        assert recovered.returncode == 0, recovered
    cluster.start(*numbers)
    cluster.wait(lambda: cluster.serving(*numbers), "all serve")
    if source.startswith("backup"):
        resume = ("controller-config", "paused-copy=")
        cluster.wait(lambda: hactl.run(cluster.state_dir(first), *resume).returncode == 0, "the copy is resumed")
    cluster.wait(lambda: re.search("up to date|failed: plugin census", show("workers")), "the workers are loaded")
    cluster.wait(lambda: cluster.status(first).get("workers", {}).get("ready"), "the workers are ready")
"""
# This reads what the samples of 0.1.0 to 0.4.0 have, where a later one only adds to an earlier one.
FIRST_FORMATS = """
    wheels = ask("/workers")["installed"]["wheels"] + ask("/jobs/packages")["packages"]
    jobs = ask("/jobs", name="")["jobs"]
    found = {
        "released": values("controller"),
        "machines": [len(ask("/machines", model=model)["machines"]) for model in ("controller", "prod")],
        "spaces": [space["name"] for space in ask("/spaces")["spaces"]],
        "settings": dict(rows("controller", "SELECT key, value FROM controller_config")),
        "users": {user["name"]: user["state"] for user in ask("/users")["users"]},
        "history": [text for (text,) in rows("controller", "SELECT text FROM controller_event")],
        "packages": {wheel["name"]: wheel["sha256"][:16] for wheel in wheels},
        "jobs": {(job["name"], job["model"]): (job["schedule"], job["state"] == "paused") for job in jobs},
    }
    if "census" in found["packages"]:
        cluster.wait(lambda: "No module named 'controller.models'" in show("status"), "its import error is reported")
    if jobs:
        hactl.ask(cluster.state_dir(0), "run-job", "tally", "--wait")
        found["tally"] = rows("job-tally", "SELECT slot, word, size, token_length FROM tally")
"""
# The `census` wheel imports `controller.models.model`, which no longer exists. The operator installs a corrected one.
OUTDATED_IMPORT = """
    import zipfile

    cluster.wait(lambda: "census" in show("status"), "the status reports the plugin")
    hactl.ask(cluster.state_dir(0), "add-model", "staging")
    found = {
        "status": show("status"),
        "stored": rows("controller", "SELECT hex(content) FROM controller_wheel"),
        "models": [name for (name,) in rows("controller", "SELECT name FROM model")],
    }
    name = "census-1-py3-none-any.whl"
    with zipfile.ZipFile(folder.parent / "format-3" / name) as old, zipfile.ZipFile(root / name, "w") as new:
        for file in old.namelist():
            new.writestr(file, old.read(file).replace(b"controller.models.model", b"controller"))
    hactl.ask(cluster.state_dir(0), "install-workers", str(root / name))
    cluster.wait(lambda: "up to date" in show("workers"), "the corrected wheel is loaded")
    cluster.wait(lambda: "census" not in show("status"), "the status no longer reports the plugin")
"""
# This reads what the samples of 0.5.0 and 0.6.0 share.
MODELS_AND_JOBS = """
    hactl.ask(cluster.state_dir(0), "run-job", "tally", "--wait")
    jobs = ask("/jobs", name="")["jobs"]
    wheels = ask("/workers")["installed"]["wheels"] + ask("/jobs/packages")["packages"]
    found = {
        "released": {name: values(name) for name in ("controller", "app-shop")},
        "owners": rows("controller", "SELECT * FROM controller_database_owner"),
        "grants": {grant.database: grant.max_mib for grant in grants.read(cluster.state_dir(0) / "tls")},
        "machines": {model: ask("/machines", model=model)["machines"] for model in ("controller", "prod")},
        "spaces": ask("/spaces")["spaces"],
        "settings": dict(rows("controller", "SELECT key, value FROM controller_config")),
        "users": {user["name"]: user["state"] for user in ask("/users")["users"]},
        "history": rows("controller", "SELECT kind, text FROM controller_event"),
        "packages": {wheel["name"]: wheel["sha256"][:16] for wheel in wheels},
        "jobs": {(job["name"], job["model"]): (job["schedule"], job["state"] == "paused") for job in jobs},
        "runs": {name: runs(name) for name in ("post", "audit", "weekend")},
        "tally": rows("job-tally", "SELECT slot, word, size, token_length FROM tally"),
    }
"""
# This continues the story with what 0.6.0 has added.
RECORDS_AND_LINGER = """
    records = ask("/databases/records")["records"]
    found["records"] = {record["name"]: (record["state"], record["owner"], record["request"]) for record in records}
    ask("/databases/restore", file=unzip("backup-partial.tar"), database="app-blog", name="app-blog.partial")
    copies = ("app-shop.20261231t234301", "app-blog", "app-blog.20261231t234321", "app-blog.partial")
    found["copies"] = [values(name) for name in copies]
    found["report"] = rows("app-shop.47331a273b23f642", "SELECT * FROM report")
    cluster.wait(lambda: all(run["outcome"] != "running" for run in runs("linger")), "linger's run has ended")
    found["runs"]["linger"] = [run for run in runs("linger") if run["outcome"] != "skipped"]
    found["linger"] = rows("job-linger", "SELECT attempt FROM linger")
"""
# The sample of 0.7.0 is from another cluster, which was restored from an older backup.
AFTER_A_RESTORE = """
    cluster.wait(lambda: "cut off" in show("status"), "the status reports the run")
    records = ask("/databases/records")["records"]
    found = {
        "status": show("status"),
        "databases": [name for (name,) in rows("controller", "SELECT namespace FROM namespace_list")],
        "records": {record["name"]: (record["state"], record["owner"], record["request"]) for record in records},
        "notes": {record["name"]: record["note"] for record in records},
        "grants": [grant.database for grant in grants.read(cluster.state_dir(0) / "tls")],
        "users": [user["name"] for user in ask("/users")["users"]],
        "history": rows("controller", "SELECT kind, text FROM controller_event"),
        "packages": {wheel["name"]: wheel["sha256"][:16] for wheel in ask("/jobs/packages")["packages"]},
        "jobs": {job["name"]: job["schedule"] for job in ask("/jobs", name="")["jobs"]},
    }
    ask("/databases/restore", file=unzip("backup-partial.tar"), database="app-blog", name="app-blog.partial")
    copies = [record["name"] for record in records if record["state"] == "ready"]
    found["released"] = {name: values(name) for name in ("controller", *copies, "app-blog.partial")}
    found["runs"] = [run for run in runs("cutoff") if run["outcome"] != "skipped"]
    found["cutoff"] = rows("job-cutoff", "SELECT attempt FROM cutoff")
"""
# The sample of 0.8.0 was restored from a backup that lacks `app-blog`, `job-water` and the `staging` model's database.
AFTER_A_PARTIAL_RESTORE = """
    cluster.wait(lambda: ask("/jobs", name="water")["jobs"][0]["state"] != "stopping", "the restored lease has expired")
    found = {
        "released": {name: values(name) for name in ("controller", "app-shop")},
        "databases": [name for (name,) in rows("controller", "SELECT namespace FROM namespace_list")],
        "owners": {record["name"]: record["owner"] for record in ask("/databases/records")["records"]},
        "missing": {record["name"]: record["owner"] for record in ask("/databases/records")["missing"]},
        "recovered": [old_storage.is_recovered(path) for path in old_storage.directories(cluster.state_dir(3))],
        "machines": {model: ask("/machines", model=model)["machines"] for model in ("prod", "staging")},
        "packages": {wheel["name"]: wheel["sha256"][:16] for wheel in ask("/jobs/packages")["packages"]},
        "paused": {job["name"]: job["state"] == "paused" for job in ask("/jobs", name="")["jobs"]},
        "dust": rows("job-dust", "SELECT * FROM dust"),
    }
"""
# The sample of 0.11.0 lacks the key of `shop`'s credential, so this issues another one for the same database.
WITH_A_CREDENTIAL = """
    import contextlib, datetime
    import dbaccessor
    from dbaccessor.network.tls import signing
    from samples.certificate_authority import put

    def connect():
        return dbaccessor.connect(tls=root / "shop", database="app-shop", autocommit=True)

    def lock_holders():
        return [lock["application"] for lock in cluster.status(first)["write-locks"] if lock["database"] == "app-shop"]

    (record,) = ask("/databases/records")["records"]
    found = {
        "released": values("controller"),
        "notes": rows("app-shop", "SELECT * FROM note"),
        "record": (record["name"], record["state"], record["owner"]),
        "digests": [digest for (digest,) in rows("controller", "SELECT * FROM controller_database_credential")],
        "grants": [grants.digest(g.database, g.authority) for g in grants.read(cluster.state_dir(first) / "tls")],
    }

    credential = signing.new_application_credential(datetime.datetime.now(datetime.UTC))
    (root / "shop").mkdir()
    put(root / "shop" / "ca.pem", "".join([*cluster.authority.trusted, credential.authority]).encode())
    put(root / "shop" / "cert.pem", credential.certificate.encode())
    put(root / "shop" / "key.pem", credential.key.encode())
    put(root / "shop" / "members", ",".join(map(cluster.address, numbers)).encode())
    grant = grants.Grant("app-shop", credential.authority, max_mib=64, max_connections=20)
    for n in numbers:
        put(cluster.state_dir(n) / "tls" / grants.FILE_NAME, grants.render([grant]))
    try:
        connect().execute("SELECT * FROM note")
    except dbaccessor.dbapi.Error as error:
        found["unlisted"] = str(error)
    dbaccessor.close_all()

    digest = grants.digest("app-shop", grant.authority)
    ask("/databases/credentials", credentials=[{"digest": digest, "record": record}])
    with contextlib.closing(connect()) as db:
        db.execute("BEGIN IMMEDIATE")
        db.execute("INSERT INTO note VALUES ('tea')")
        cluster.wait(lock_holders, "the lock is reported")
        found["holders"] = lock_holders()
    dbaccessor.close_all()
"""
# This unit started an empty cluster after the only unit with data had been removed.
AFTER_A_TOTAL_LOSS = """
    cluster.wait(lambda: cluster.status(first)["cluster"], "the status describes the cluster")
    section = cluster.status(first)["cluster"]
    found = (section["health"], section["data-lost-on"], [problem["code"] for problem in section["problems"]])
"""
# The sample of 0.12.0 is a paused copy of another cluster. `bob` was removed after its backup was made.
A_PAUSED_COPY = """
    found = {"released": values("controller"), "users": [user["name"] for user in ask("/users")["users"]]}
    found["status"] = show("status")
    cluster.kill(*numbers)
    restored = offline.hactl("restore", unzip("backup.tar"), "--into", cluster.state_dir(first), "--put-aside")
    assert restored.returncode == 0, restored
    cluster.start(*numbers)
    cluster.wait(lambda: cluster.serving(*numbers), "all serve")
    found["users after a restore"] = [user["name"] for user in ask("/users")["users"]]
"""


def run_scenario(steps, folder, source, packages, hosts):
    """Start the sample's units, run the steps, and return the steps' `found` variable."""
    named = ", ".join(f"{name} 1" for name in sorted(packages))
    output = private_network.run_isolated(f"{START}{steps}print(found)", RELEASED / folder, source, named, *hosts)
    return ast.literal_eval(output.splitlines()[-1])


def play(further_steps, folder, source, packages, hosts):
    """Return the scenario's results, after checking what the 0.5.0 and 0.6.0 samples have in common."""
    found = run_scenario(MODELS_AND_JOBS + further_steps, folder, source, packages, hosts)

    assert found["packages"] == packages
    machines = {model: [(m["state"], m["manual"]) for m in listed] for model, listed in found["machines"].items()}
    assert machines == {"controller": [("started", True)], "prod": [("started", False)] * 2}
    assert all(m["agent"] != "not-seen" for listed in found["machines"].values() for m in listed)
    assert {"name": "agents", "subnets": ["10.77.0.0/24"]} in found["spaces"]
    assert "local-provider" in found["settings"]
    events = {text for _, text in found["history"]}
    assert {"add model prod", "disable user bob", "install census-1-py3-none-any.whl"} <= events
    assert ("2026-12-27T07:00:00Z", "succeeded") in outcomes(found, "weekend")
    assert {row[1:] for row in found["tally"]} == {("café", 20, 17)}
    assert None in [slot for slot, *_ in found["tally"]], "the new run has no slot"
    return found


def relation_users(source, *names):
    """Return the users of related applications. A restore into a new cluster leaves it to the charm to add them."""
    return {f"{name}@relation": "registered" for name in names if source == "disks"}


def outcomes(found, job):
    return [(run["slot"], run["outcome"]) for run in found["runs"][job]]


@pytest.mark.long
@pytest.mark.parametrize("number", [1, 2, 3, 4], ids="format-{}".format)
def test_units_from_0_1_0_to_0_4_0_keep_all_their_data(number):
    packages = {name: PACKAGES[name] for name, first in (("census", 3), ("tally", 4)) if number >= first}

    found = run_scenario(FIRST_FORMATS, f"format-{number}", "disks", packages, hosts=(10, 11, 12))

    assert found["released"] == VALUES
    assert "agents" in found["spaces"]
    assert "local-provider" in found["settings"]
    assert found["machines"] == [0 if number == 1 else 1, 2]
    assert found["packages"] == packages
    if number >= 2:
        assert found["users"] == USERS
    if number >= 3:
        assert {"add model prod", "disable user bob"} <= set(found["history"])
    if number == 4:
        assert found["jobs"] == {key: job for key, job in JOBS.items() if key[0] in ("sweep", "tally")}
        assert [slot for slot, *_ in found["tally"][:2]] == [f"2026-12-29 18:0{n}:00+00:00" for n in (0, 1)]
        assert {row[1:] for row in found["tally"]} == {("café", 20, 17)}


@pytest.mark.long
def test_a_wheel_that_imports_a_removed_module_stays_stored_and_is_reported_until_it_is_corrected():
    wheel = RELEASED / "format-3" / "census-1-py3-none-any.whl"

    found = run_scenario(OUTDATED_IMPORT, "format-4", "backup", ["census", "tally"], hosts=(10, 11, 12))

    assert has_facts(found["status"], "census", "No module named 'controller.models'")
    assert found["stored"] == [(wheel.read_bytes().hex().upper(),)]
    assert "staging" in found["models"]


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup"])
def test_units_from_0_5_0_keep_all_their_data(source):
    found = play("", "format-5", source, PACKAGES, hosts=(10, 11, 12))

    assert found["released"] == {"controller": VALUES, "app-shop": VALUES}
    assert found["owners"] == [("app-shop", "shop")]
    assert found["grants"] == ({"app-shop": 64} if source == "disks" else {})
    assert found["users"] == USERS | relation_users(source, "shop-1-63255852")
    assert len(found["history"]) >= 38
    assert found["jobs"] == JOBS
    assert outcomes(found, "post")[:3] == [
        ("2026-12-31T01:31:00Z", "failed"),
        ("2026-12-31T01:31:00Z", "succeeded"),
        ("2026-12-31T01:32:00Z", "skipped"),
    ]
    assert all("posting café with ***" in run["output"] for run in found["runs"]["post"][:2])
    assert ("2026-12-31T01:30:30Z", "failed") in outcomes(found, "audit")
    assert [slot for slot, *_ in found["tally"][:2]] == [f"2026-12-31 01:{minute}:00+00:00" for minute in (31, 32)]


@pytest.mark.long
@pytest.mark.parametrize(("source", "minutes", "lingered"), [("disks", (44, 45, 46), 2), ("backup", (44, 45), 1)])
def test_units_from_0_6_0_keep_all_their_data(source, minutes, lingered):
    packages = PACKAGES | {"linger": "615e69b399fd4b47"}
    owned = {
        "app-shop.20261231t234301": ("ready", "shop", "shop"),
        "app-shop.47331a273b23f642": ("ready", "shop", "reports"),
        "app-blog": ("ready", "journal", "journal"),
    }
    related = ("shop-1-373dbbab", "shop-3-4bc5aa2f", "journal-4-6437938c")

    found = play(RECORDS_AND_LINGER, "format-6", source, packages, hosts=(10, 14, 15))

    assert found["released"] == {"controller": VALUES, "app-shop": VALUES[1:]}
    assert found["copies"] == [VALUES] * 4
    assert found["report"] == [(1, "café")]
    assert owned.items() <= found["records"].items()
    assert {name: record[:2] for name, record in found["records"].items() if name not in owned} == {
        "app-shop": ("ready", ""),
        "app-blog.20261231t234321": ("ready", ""),
        "app-shop.20261231t234305": ("dropped", ""),
    }
    assert found["grants"] == (dict.fromkeys(owned, 64) if source == "disks" else {})
    assert found["users"] == USERS | relation_users(source, *related)
    assert len(found["history"]) >= 49
    assert [kind for kind, _ in found["history"]].count("database") == 6
    assert found["jobs"] == JOBS | {("linger", ""): ("0 4 1 1 * UTC", False)}
    posted = [(run["slot"], run["attempt"]) for run in found["runs"]["post"] if run["outcome"] == "succeeded"]
    assert ("2026-12-31T23:45:00Z", 2) in posted
    assert ("2026-12-31T23:44:10Z", "failed") in outcomes(found, "audit")
    slots = [slot for slot, *_ in found["tally"][: len(minutes)]]
    assert slots == [f"2026-12-31 23:{minute}:00+00:00" for minute in minutes]
    assert [run["outcome"] for run in found["runs"]["linger"]] == ["succeeded"] * lingered
    assert "thread" in found["runs"]["linger"][0]["output"]
    assert found["linger"] == [(1,)] * lingered


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup"])
def test_units_from_0_7_0_keep_all_their_data(source):
    wheel = RELEASED / "format-7" / "cutoff-1-py3-none-any.whl"
    packages = {"cutoff": hashlib.sha256(wheel.read_bytes()).hexdigest()[:16]}
    dropped, owned, restored = (f"app-shop.20270102t00{time}" for time in ("2242", "2259", "2611"))
    copies = ("app-shop", owned, restored)

    found = run_scenario(AFTER_A_RESTORE, "format-7", source, packages, hosts=(10, 13, 14))

    model = "model-63319568-a840-4061-a9e5-73afece8ed60"
    assert sorted(found["databases"]) == [*copies, "job-cutoff", "leases", model]
    assert found["released"] == dict.fromkeys(("controller", *copies, "app-blog.partial"), VALUES)
    assert found["records"] == {
        "app-shop": ("ready", "", "shop"),
        dropped: ("dropped", "", ""),
        owned: ("ready", "shop", "shop"),
        restored: ("ready", "", "shop"),
    }
    assert owned in found["notes"][dropped]
    assert found["grants"] == ([owned] if source == "disks" else [])
    assert sorted(found["users"]) == ["admin", *relation_users(source, "blog-2-c6c24dd8", "shop-1-5aea3937")]
    assert len(found["history"]) >= 31
    assert found["packages"] == packages == {"cutoff": "3daa2310e0cfc10a"}
    assert found["jobs"] == {"cutoff": "0 4 1 1 * UTC"}
    assert "degraded" in found["status"]
    # The schedule adds a run each 1 January. The requested one has no slot, and must not be repeated.
    (requested,) = (run for run in found["runs"] if not run["slot"])
    assert requested["outcome"] == "succeeded"
    assert "cut off" in requested["reason"]
    assert found["cutoff"] == [(1,)] * len(found["cutoff"])
    assert 1 <= len(found["cutoff"]) <= len(found["runs"])


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup", "backup-partial", "replacing"])
def test_units_from_0_8_0_keep_all_their_data(source):
    wheel = RELEASED / "format-8" / "chores-1-py3-none-any.whl"
    packages = {"chores": hashlib.sha256(wheel.read_bytes()).hexdigest()[:16]}
    hosts = (10, 13, 17, 18) if source == "replacing" else (10, 11, 13)

    found = run_scenario(AFTER_A_PARTIAL_RESTORE, "format-8", source, packages, hosts)

    assert found["released"] == {"controller": VALUES, "app-shop": VALUES}
    assert {name for name in found["databases"] if not name.startswith("model-")} == {"app-shop", "job-dust", "leases"}
    assert (found["owners"], found["missing"]) == ({"app-shop": "shop"}, {"app-blog": "blog"})
    assert found["recovered"] == ([] if source.startswith("backup") else [True])
    machines = {model: [(m["state"], m["manual"]) for m in listed] for model, listed in found["machines"].items()}
    assert machines == {"prod": [("pending", True)] * 2, "staging": []}
    assert found["packages"] == packages == {"chores": "f1cd2424188461d6"}
    assert found["paused"] == {"dust": False, "water": True}
    assert len(found["dust"]) == 1


@pytest.mark.long
@pytest.mark.parametrize("source", ["disks", "backup"])
def test_units_from_0_11_0_keep_their_data_and_accept_only_listed_credentials(source):
    found = run_scenario(WITH_A_CREDENTIAL, "format-9", source, packages=(), hosts=(11, 12, 13))

    assert found["released"] == VALUES
    assert found["notes"] == [("café",)]
    assert found["record"] == ("app-shop", "ready", "shop")
    assert found["digests"] == ["7f652ce0bfe31c664b05d417d1bdadb19ab31eb44f2501c28e9e5794403d6ab9"]
    assert has_facts(found["unlisted"], "app-shop", "revoked")
    # The charm writes the grants and the applications' names, so a backup has neither.
    assert found["grants"] == (found["digests"] if source == "disks" else [])
    assert found["holders"] == ["shop" if source == "disks" else "app-shop"]


@pytest.mark.long
def test_a_unit_from_0_11_0_still_reports_a_total_loss():
    found = run_scenario(AFTER_A_TOTAL_LOSS, "format-9", "lost", packages=(), hosts=(11,))

    assert found == ("degraded", "2027-01-05", ["data-lost"])


@pytest.mark.long
def test_units_from_0_12_0_stay_paused_and_keep_a_removed_user_out():
    results = run_scenario(A_PAUSED_COPY, "format-10", "disks", packages=(), hosts=(11, 12, 13))

    assert results["released"] == VALUES
    assert has_facts(results["status"], "resume-copy")
    assert results["users"] == results["users after a restore"] == ["admin", "ann"]


@pytest.mark.long
def test_a_released_wheel_is_installed_and_its_job_runs(cluster):
    wheel = RELEASED / "format-5" / "ledger-1-py3-none-any.whl"
    cluster.ready(1).ask("install-workers", wheel)

    (run,) = cluster.ask("run-job", "weekend", "--wait")["runs"]

    assert run["outcome"] == "succeeded"
    (package,) = cluster.request(0, "GET", "/jobs/packages")[1]["packages"]
    assert package["sha256"] == hashlib.sha256(wheel.read_bytes()).hexdigest()
