import contextlib
import json

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from samples import job_files


class Controllers(Cluster):
    """A cluster with helpers for the job commands."""

    def ready(self, count):
        self.form(count)
        self.wait(lambda: all(self.status(n)["workers"]["ready"] for n in range(count)), "the workers are ready")
        return self

    def hactl(self, *words, on=0):
        return hactl.run(self.state_dir(on), *map(str, words))

    def ask(self, *words, on=0):
        return hactl.ask(self.state_dir(on), *map(str, words))

    def install(self, name, version, text, on=0):
        return self.ask("install-workers", job_files.wheel(self.root, name, version, text), on=on)

    def jobs(self, name, on=0):
        return self.request(on, "POST", "/jobs", 25, {"name": name})[1].get("jobs", [])

    def job(self, name, on=0):
        return next(iter(self.jobs(name, on)), {})

    def until(self, name, key, on=0):
        """Return the job's entry once it has a value for this key."""
        found = {}
        self.wait(lambda: found.update(self.job(name, on)) or found.get(key), f"{key} of job {name}", 30)
        return found

    def rows(self, database, sql, on=0):
        return self.request(on, "POST", "/sql", 25, {"namespace": database, "sql": sql})[1].get("rows", [])

    def history(self, on=0):
        return json.dumps(self.request(on, "GET", "/history", 25, {"limit": 1000})[1])


@contextlib.contextmanager
def controllers(block):
    with job_files.open_folder() as root, Controllers(root, block) as made:
        yield made


@pytest.fixture
def cluster():
    with controllers(186) as made:
        yield made


@pytest.fixture(scope="module")
def _single():
    with controllers(187) as made:
        yield made.ready(1)


@pytest.fixture
def single(_single):
    """One controller for all tests of a module. Each test's packages are removed after it."""
    yield _single
    if names := [wheel["name"] for wheel in _single.request(0, "GET", "/jobs/packages")[1]["packages"]]:
        assert _single.request(0, "POST", "/workers/remove", 25, {"id": names[0], "names": names})[0] == 200
