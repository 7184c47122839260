"""A watch misses no deletion during a rolling upgrade from the previous release, or after a rollback to it."""

import asyncio
import subprocess
import sys

import pytest

import dbaccessor
from clusters.embedded_members import Members
from samples import releases

pytestmark = [*releases.BUILDING, pytest.mark.parametrize("released", [releases.PREVIOUS], indirect=True)]

# Prints a position, and then the operation and key of as many changes as it is asked for.
WATCHER = """
import asyncio, dbaccessor
async def main():
    async with await dbaccessor.connect_async(**{place}) as db:
        changes = db.watch("login", after={after!r})
        print(await changes.start())
        for _ in range({count}):
            change = await anext(changes)
            print(change.operation, *change.key)
asyncio.run(main())
"""
TRIGGERS = "SELECT group_concat(sql) FROM sqlite_schema WHERE type = 'trigger'"


def watch_as_released(members, released, after=None, count=0):
    program = WATCHER.format(place=members.outside, after=after, count=count)
    environment = {"PYTHONPATH": str(released)}
    return subprocess.check_output([sys.executable, "-c", program], env=environment, text=True, timeout=60).splitlines()


async def take(changes, count):
    return [f"{change.operation} {change.key[0]}" for change in [await anext(changes) for _ in range(count)]]


def restart(members, **options):
    members.kill(0)
    members.form(**options)


@pytest.fixture
def members(tmp_path, released):
    with Members(tmp_path / "members", count=1) as members:
        members.form(library=released)
        members.connect(autocommit=True).executescript(
            "CREATE TABLE login (id INTEGER PRIMARY KEY, user UNIQUE, active INT);"
            "CREATE UNIQUE INDEX one_active ON login (CASE WHEN active = '1' THEN 1 END)"
        )
        yield members


def test_watches_of_both_versions_continue_through_an_upgrade(members, released):
    (position,) = watch_as_released(members, released)

    async def story():
        async with await dbaccessor.connect_async(**members.outside) as db, asyncio.timeout(120):
            released_triggers = await db.scalar(TRIGGERS)
            changes = db.watch("login", after=position)
            await db.execute("REPLACE INTO login VALUES (1, 'ann', 0), (2, 'ann', 1)")
            seen = await take(changes, 3)
            assert await db.scalar(TRIGGERS) == released_triggers

            restart(members)
            await db.execute("REPLACE INTO login VALUES (3, 'bob', 1), (4, 'bob', 0)", deadline_seconds=60)
            seen += await take(changes, 4)
            assert await take(db.watch("login", after=position), 7) == seen
            assert len(await db.scalar(TRIGGERS)) < len(released_triggers) / 2

            await db.execute("REPLACE INTO login VALUES (5, 'bob', 0)")
            assert watch_as_released(members, released, position, 9)[1:] == [*seen, "delete 4", "insert 5"]
            seen += await take(changes, 2)
            assert "seq < 0" in await db.scalar(TRIGGERS), "the two versions must not keep replacing the triggers"
            return seen

    replacements = [change for key in range(1, 5) for change in (f"delete {key}", f"insert {key + 1}")]
    assert asyncio.run(story()) == ["insert 1", *replacements]


def test_new_triggers_under_a_released_leader_raise_changes_missed(members, released):
    async def story():
        async with await dbaccessor.connect_async(**members.outside) as db, asyncio.timeout(120):
            changes = db.watch("login")
            await changes.start()
            await db.execute("REPLACE INTO login VALUES (1, 'ann', 0), (2, 'ann', 0)")
            with pytest.raises(dbaccessor.ChangesMissed, match="REPLACE"):
                await anext(changes)

            (position,) = watch_as_released(members, released)
            await db.execute("REPLACE INTO login VALUES (3, 'ann', 0)")
            assert await take(db.watch("login", after=position), 2) == ["delete 2", "insert 3"]

    asyncio.run(story())
