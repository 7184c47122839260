"""Public functions that take a path also accept a string."""

from pathlib import Path

from controller.api import Store
from controller.jobs import job
from controller.jobs.testing import Harness
from dbaccessor import Keyring, authority, conf, ownconf, schema


def test_ownconf_write(tmp_path: Path):
    written = ownconf.write(str(tmp_path / "state"), "0", {"0": "127.0.0.1"}, cluster="lab", found=True)

    assert conf.parse((tmp_path / "state" / conf.FILE_NAME).read_text()) == written
    assert conf.written_conf(str(tmp_path / "state")) == written


def test_authority(tmp_path: Path):
    directory = str(tmp_path / "authority")
    authority.found(directory)
    authority.rotate(directory)
    authority.retire(directory)

    authority.sign(directory, "0", str(tmp_path / "state"))
    authority.sign_client(directory, str(tmp_path / "client"))

    assert Keyring(tmp_path / "state" / "tls", "0").current()
    assert Keyring(tmp_path / "client").current()


def test_schema_load(tmp_path: Path):
    (tmp_path / "0001-item.sql").write_text("CREATE TABLE item (name);")

    assert [patch.name for patch in schema.load(str(tmp_path))] == ["0001-item.sql"]


def test_keyring_and_store(tmp_path: Path):
    assert Keyring(str(tmp_path)).directory == Store(str(tmp_path)).directory == tmp_path


def test_harness(tmp_path: Path):
    @job(every=60, schema="CREATE TABLE item (name);")
    def census(run):
        pass

    with Harness(census, database=str(tmp_path / "job.db")):
        assert (tmp_path / "job.db").exists()
