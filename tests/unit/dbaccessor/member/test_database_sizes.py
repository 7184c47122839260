"""Which databases the leader measures, what that costs, and which it reports to the other members."""

import asyncio
from types import SimpleNamespace

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.protocol.results import Rows
from dbaccessor.member import database_sizes
from dbaccessor.member.database_sizes import DatabaseSizes
from dbaccessor.network.tls.grants import Grant

MIB = 1 << 20


class Leader:
    """A fake connector and its connections. A size of None makes the database unreadable."""

    def __init__(self, **sizes):
        self.sizes = {"controller": MIB, **sizes}
        self.commit_index = 1
        self.limits_mib = {}
        self.free = {}
        self.opened = []
        self.dialer = SimpleNamespace(keyring=self)
        self.watch = DatabaseSizes(connector=self, cluster_view=None, commit_index=lambda: self.commit_index)

    def grants(self):
        return [Grant(name, "", mib, 1) for name, mib in self.limits_mib.items()]

    async def to_leader(self, deadline):
        return self

    async def open_database(self, name, deadline_seconds):
        self.opened.append(name)
        if self.sizes[name] is None:
            raise errors.Refused("database disk image is malformed")

    async def query(self, sql, deadline_seconds):
        if "namespace_list" in sql:
            return Rows(("namespace",), tuple((name,) for name in self.sizes if name != "controller"))
        return Rows(("size", "free"), ((self.sizes[self.opened[-1]], self.free.get(self.opened[-1], 0)),))

    def close(self):
        pass

    def round(self, *, after_commit=True):
        """Return the databases that one round has opened."""
        self.commit_index += after_commit
        self.opened.clear()
        asyncio.run(self.watch.measure_round())
        return list(self.opened)

    def nearly_full(self):
        return [size.name for size in self.watch.nearly_full]


def test_idle_leader_sends_no_query_once_all_are_measured():
    leader = Leader(**{f"model-{n}": MIB for n in range(30)})

    rounds = [leader.round(after_commit=False) for _ in range(4)]

    assert leader.watch.known.keys() == leader.sizes.keys()
    assert rounds[-1] == []


def test_round_among_many_databases_is_short_and_includes_the_fullest():
    leader = Leader(**{f"model-{n}": MIB for n in range(200)}, blog=2 * MIB)

    rounds = [leader.round() for _ in range(20)]

    assert max(map(len, rounds)) < 20
    assert all("blog" in opened for opened in rounds)
    assert leader.watch.known.keys() == leader.sizes.keys()


def test_library_without_a_commit_index_measures_in_every_round():
    leader = Leader(shop=MIB)
    leader.watch.commit_index = lambda: None

    assert all("shop" in leader.round() for _ in range(3))


def test_unreadable_databases_do_not_starve_the_others():
    leader = Leader(**{f"damaged-{n}": None for n in range(30)}, shop=MIB)

    for _ in range(3):
        leader.round()

    assert leader.watch.known.keys() == {"controller", "shop"}


@pytest.mark.parametrize("unreadable", ["controller", "shop"])
def test_failed_query_keeps_the_warning(unreadable):
    leader = Leader(shop=5000 * MIB)
    leader.round()
    leader.sizes[unreadable] = None

    leader.round()

    assert leader.nearly_full() == ["shop"]


def test_deleted_database_is_forgotten():
    leader = Leader(shop=5000 * MIB)
    leader.round()
    del leader.sizes["shop"]

    assert "shop" not in leader.round()
    assert leader.watch.known.keys() == {"controller"}
    assert leader.nearly_full() == []


def test_new_limit_counts_without_a_commit():
    leader = Leader(shop=9 * MIB)
    leader.round()
    assert leader.nearly_full() == []
    leader.limits_mib["shop"] = 10

    leader.round(after_commit=False)

    assert leader.nearly_full() == ["shop"]


def test_only_the_fullest_are_reported_to_other_members():
    leader = Leader(**{f"app-{n}": (5000 - n) * MIB for n in range(11)})

    leader.round()

    assert leader.nearly_full() == [f"app-{n}" for n in range(database_sizes.MAX_NEARLY_FULL)]


def test_databases_with_many_free_pages_are_listed_until_rows_reuse_them():
    leader = Leader(blog=MIB, queue=MIB, shop=MIB)
    leader.free = {"blog": 2 * MIB, "queue": 290 * MIB, "shop": 4096}

    leader.round()
    assert [(size.name, size.free_bytes) for size in leader.watch.free_pages] == [
        ("queue", 290 * MIB),
        ("blog", 2 * MIB),
    ]

    leader.free = {}
    leader.round()
    assert leader.watch.free_pages == ()
