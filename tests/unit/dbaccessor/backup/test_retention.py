"""Which files `dbaccessor backup --keep` deletes."""

import datetime

from msgspec.structs import replace

from dbaccessor.backup import archive, retention
from dbaccessor.epoch import Epoch

OURS = archive.Manifest(
    made="t", version="1", dqlite_version="1", controller_id="0", cluster_uuid="shop", epoch=Epoch(1, "aa")
)


def write(folder, day, manifest=OURS):
    """Write a backup with the name that our cluster would give it on this day."""
    path = folder / retention.file_name(datetime.datetime(2030, 1, day, tzinfo=datetime.UTC), OURS)
    path.write_bytes(archive.ending(manifest))
    return path


def test_the_oldest_expire_from_any_member_and_epoch(tmp_path):
    first = write(tmp_path, 1, replace(OURS, controller_id="1", epoch=Epoch(2, "aa-bb")))
    second = write(tmp_path, 2)
    new = write(tmp_path, 3)

    assert [retention.expired(new, OURS, keep) for keep in (1, 2, 3)] == [[second, first], [first], []]


def test_other_files_neither_expire_nor_count(tmp_path):
    own = write(tmp_path, 1)
    write(tmp_path, 2, replace(OURS, epoch=Epoch(1, "bb")))
    write(tmp_path, 3, replace(OURS, cluster_uuid="blog"))
    write(tmp_path, 4).write_bytes(archive.ending(OURS)[:600])
    link = write(tmp_path, 5)
    link.symlink_to(link.rename(tmp_path / "audit.tar"))
    new = write(tmp_path, 9)

    assert retention.expired(new, OURS, 1) == [own]
    assert retention.expired(new, OURS, 2) == []


def test_neither_the_new_backup_nor_a_later_one_expires(tmp_path):
    write(tmp_path, 9)

    assert retention.expired(write(tmp_path, 1), OURS, 1) == []
