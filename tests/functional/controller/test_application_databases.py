"""A real controllerd creates the databases of applications, and remembers their owners."""

import contextlib
import sqlite3
import tarfile

from clusters import hactl
from clusters.loopback import Cluster


def test_a_database_belongs_to_its_first_owner_and_keeps_its_data(tmp_path):
    with Cluster(tmp_path, block=118) as cluster:

        def post(target, **document):
            return cluster.request(0, "POST", target, 30, document)[1]

        def add(name, owner):
            return post("/databases/add-application", name=name, owner=owner)

        cluster.form(1)
        cluster.wait(lambda: "leases" in cluster.request(0, "GET", "/databases")[1].get("databases", ()), "leases")

        assert add("leases", "shop") == {"owner": ""}
        assert add("controller", "shop")["error"] == "Refused"
        assert add("app-shop", "shop") == {"owner": "shop"}
        post("/sql/write", namespace="app-shop", sql="CREATE TABLE t AS SELECT 1", apply=True)
        assert add("app-shop", "shop@another") == {"owner": "shop"}
        assert add("app-shop", "shop") == {"owner": "shop"}
        assert add("leases", "shop") == {"owner": ""}
        assert post("/sql", namespace="app-shop", sql="SELECT * FROM t")["rows"] == [[1]]

        for name, options in {"all": (), "one": ("--namespace", "app-shop")}.items():
            backup = tmp_path / f"{name}.tar"
            done = hactl.run(cluster.state_dir(0), "backup", *options, str(backup))
            assert done.returncode == 0, done.stderr
            assert rows_in(backup) == [(1,)]


def rows_in(backup):
    file = backup.with_suffix(".db")
    with tarfile.open(backup) as archive:
        file.write_bytes(archive.extractfile("databases/app-shop.sqlite").read())
    with contextlib.closing(sqlite3.connect(f"file:{file}?immutable=1", uri=True)) as db:
        return db.execute("SELECT * FROM t").fetchall()
