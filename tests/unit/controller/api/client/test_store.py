"""The client's store: Juju's formats, the last good address first, and concurrent writers."""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import filelock
import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from controller.api.client import entries
from controller.api.client.entries import Account, Content, Entry
from controller.api.client.store import ACCOUNTS, CONTROLLERS, COOKIES, LOCK, Store, StoreError, Unknown
from controller.api.scopes import HostPort
from dbaccessor.epoch import Epoch
from system import preloaded

ROOT = Path(__file__).parents[5]
UUID = "7f2e0a52-0000-4000-8000-000000000001"
CA = "-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----\n"
JUJU = f"""\
controllers:
  prod:
    uuid: {UUID}
    api-endpoints: ['10.0.0.1:17070', '10.0.0.2:17070']
    dns-cache: {{example.com: [10.0.0.1]}}
    public-hostname: null
    ca-cert: |
      -----BEGIN CERTIFICATE-----
      abc
      -----END CERTIFICATE-----
    cloud: maas
    agent-version: 3.6.1
    machine-count: 2
current-controller: prod
previous-controller: other
"""


def servers(*groups: list[str]) -> tuple[tuple[HostPort, ...], ...]:
    return tuple(tuple(HostPort(a, 17070) for a in group) for group in groups)


@pytest.fixture
def store(tmp_path: Path) -> Store:
    store = Store(tmp_path / "data")
    store.add("prod", Entry(UUID, ("10.0.0.1:17070",), CA), Account("admin", "s3cret"))
    return store


def test_juju_file_round_trips_with_every_key():
    found = entries.parse(JUJU, Entry)

    assert found.current == "prod"
    assert found.entries["prod"].api_endpoints == ("10.0.0.1:17070", "10.0.0.2:17070")
    assert found.entries["prod"].ca_cert == CA
    assert yaml.safe_load(entries.render(found)) == yaml.safe_load(JUJU)


@given(
    st.dictionaries(
        st.text(min_size=1, max_size=8),
        st.builds(
            Entry,
            st.text(max_size=8),
            st.lists(st.text(max_size=8), max_size=3).map(tuple),
            st.sampled_from(["", CA, "a\nb\n", " x\n"]),
            st.builds(Epoch, st.integers(0, 9), st.text(max_size=3)),
            st.dictionaries(st.sampled_from(["cloud", "yes", "1"]), st.text() | st.integers() | st.none(), max_size=2),
        ),
        max_size=3,
    ),
    st.text(max_size=8),
)
def test_entries_round_trip(found: dict[str, Entry], current: str):
    controllers = Content(found, current, {"previous-controller": "x"})

    assert entries.parse(entries.render(controllers), Entry) == controllers


def test_render_writes_endpoints_inline_and_certificate_as_a_block():
    text = entries.render(Content({"c": Entry(UUID, ("10.0.0.1:17070",), CA)}))

    assert "api-endpoints: ['10.0.0.1:17070']" in text
    assert "ca-cert: |\n      -----BEGIN" in text


@pytest.mark.parametrize("text", ["[", "[]", "5: 6", "controllers: 5", "controllers: {a: 5}", "controllers: {a: {}}"])
def test_a_broken_file_is_named_and_never_replaced(tmp_path: Path, text: str):
    (tmp_path / CONTROLLERS).write_text(text)
    store = Store(tmp_path)

    with pytest.raises(StoreError, match=CONTROLLERS):
        store.add("a", Entry(UUID, (), CA), Account("admin"))
    assert (tmp_path / CONTROLLERS).read_text() == text
    assert not (tmp_path / ACCOUNTS).exists()


def test_files_and_lock_are_private_to_their_owner(store: Store):
    for name in (CONTROLLERS, ACCOUNTS, LOCK):
        assert stat.S_IMODE((store.directory / name).stat().st_mode) == 0o600
    assert stat.S_IMODE(store.directory.stat().st_mode) == 0o700


def test_last_good_endpoint_is_stored_first(store: Store):
    published = servers(["10.0.0.1"], ["10.0.0.2", "192.168.0.2"], ["10.0.0.3"])

    for last in ("10.0.0.3:17070", "10.0.0.1:17070", "192.168.0.2:17070", "10.9.9.9:443"):
        for order in (published, published[::-1]):
            store.remember_login("prod", UUID, order, last)
            endpoints = store.find("prod").entry.api_endpoints
            assert endpoints[0] == last
            assert set(endpoints) - {"10.9.9.9:443"} == {str(a) for group in published for a in group}
            assert len(endpoints) == len(set(endpoints))


def written(store: Store) -> tuple[int, int, int]:
    """Return the file attributes that any write changes. A read changes only the access time."""
    found = (store.directory / CONTROLLERS).stat()
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns


def test_a_login_that_changes_nothing_writes_nothing(store: Store):
    assert store.remember_login("prod", UUID, servers(["10.0.0.1"], ["10.0.0.2"]), "10.0.0.2:17070", agent_version="3")
    before = written(store)

    assert not store.remember_login("prod", UUID, servers(["10.0.0.1"], ["10.0.0.2"]), "10.0.0.2:17070")
    assert written(store) == before


def test_empty_published_list_keeps_the_stored_endpoints(store: Store):
    store.remember_login("prod", UUID, servers(["10.0.0.1"], ["10.0.0.2"]), "10.0.0.1:17070")
    store.remember_login("prod", UUID, (), "10.0.0.2:17070")

    assert store.find("prod").entry.api_endpoints == ("10.0.0.2:17070", "10.0.0.1:17070")


def test_loopback_endpoints_are_kept_only_after_a_loopback_login(store: Store):
    mixed = (
        (
            HostPort("127.0.0.1", 1),
            HostPort("fe80::1", 1),
            HostPort("10.0.0.1", 17070),
        ),
    )

    store.remember_login("prod", UUID, mixed, "10.0.0.1:17070")
    assert store.find().entry.api_endpoints == ("10.0.0.1:17070",)
    store.remember_login("prod", UUID, mixed, "127.0.0.1:1")
    assert store.find().entry.api_endpoints == ("127.0.0.1:1", "10.0.0.1:17070")


def test_another_cluster_under_the_name_or_an_older_epoch_changes_nothing(store: Store):
    store.remember_login("prod", UUID, servers(["10.0.0.1"]), "10.0.0.1:17070", Epoch(2, "b"))
    before = store.controllers()

    assert not store.remember_login("prod", "another", servers(["10.6.6.6"]), "10.6.6.6:17070")
    assert not store.remember_login("prod", UUID, servers(["10.6.6.6"]), "10.6.6.6:17070", Epoch(1, "a"))
    assert not store.remember_login("gone", UUID, servers(["10.6.6.6"]), "10.6.6.6:17070")
    assert store.controllers() == before


def test_duplicate_cluster_or_name_is_refused(store: Store):
    with pytest.raises(StoreError, match="already stored as prod"):
        store.add("again", Entry(UUID, (), CA), Account("admin"))
    with pytest.raises(StoreError, match="another cluster"):
        store.add("prod", Entry("another", (), CA), Account("admin"))
    assert list(store.controllers().entries) == ["prod"]


def test_replacing_a_cluster_drops_the_old_entry_and_account(store: Store):
    store.remember_login("prod", UUID, servers(["10.0.0.1"]), "10.0.0.1:17070", Epoch(2, "b"), agent_version="1")

    store.add("prod", fresh := Entry("another", ("10.6.6.6:17070",), CA), Account("eve"), forget_other=True)

    assert store.find("prod").entry == fresh
    assert store.find("prod").account == Account("eve")


@pytest.mark.parametrize("name", ["", ".", "../prod", "a/b", "a b", "-a", "x" * 101, "a\nb"])
def test_invalid_controller_name_is_refused(store: Store, name: str):
    with pytest.raises(StoreError, match="not a valid name"):
        store.add(name, Entry("another", (), CA), Account("admin"))


def test_add_creates_the_cookie_file_that_libjuju_needs(store: Store):
    cookies = store.directory / COOKIES / "prod.json"

    assert cookies.read_text() == "[]\n"
    assert stat.S_IMODE(cookies.stat().st_mode) == 0o600


def test_switching_and_logging_out(store: Store):
    store.add("test", Entry("another", (), CA), Account("admin", "x"))

    assert store.find().name == "test"
    assert store.switch("prod") == "test"
    assert store.set_account("test", None)
    assert not store.set_account("test", None)
    assert store.find("test").account is None
    with pytest.raises(Unknown, match="known controllers: prod, test.*hactl switch"):
        store.find("other")


def test_lock_timeout_names_the_lock_file(store: Store):
    impatient = Store(store.directory, lock_seconds=0.2)

    with filelock.FileLock(store.directory / LOCK), pytest.raises(StoreError, match=r"has locked .*store\.lock"):
        impatient.switch("prod")


def test_uncreatable_directory_raises_store_error(tmp_path: Path):
    (tmp_path / "file").write_text("")

    with pytest.raises(StoreError, match="cannot be updated"):
        Store(tmp_path / "file" / "data").add("prod", Entry(UUID, (), CA), Account("admin"))


class Late(Store):
    """A store in which another command adds a controller just before each change gets the lock."""

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        Store(self.directory).add("ahead", Entry("uuid-ahead", (), CA), Account("admin", "hers"))
        with super()._locked():
            yield


@pytest.mark.parametrize(
    "change",
    [
        lambda late: late.add("new", Entry("uuid-new", (), CA), Account("admin")),
        lambda late: late.remember_login("prod", UUID, servers(["10.0.0.9"]), "10.0.0.9:17070"),
        lambda late: late.set_account("prod", Account("bob")),
        lambda late: late.set_account("prod", None),
        lambda late: late.switch("prod"),
    ],
    ids=["add", "remember_login", "set_account", "no account", "switch"],
)
def test_change_rereads_the_files_under_the_lock(store: Store, change: Callable[[Store], object]):
    before = store.controllers(), store.accounts()

    change(Late(store.directory))

    assert (store.controllers(), store.accounts()) != before
    assert store.find("ahead").account == Account("admin", "hers")


@pytest.mark.parametrize("name", [CONTROLLERS, ACCOUNTS])
def test_open_reader_keeps_the_old_file_during_a_change(store: Store, name: str):
    before = (store.directory / name).read_text()

    with (store.directory / name).open() as reader:
        store.add("new", Entry("uuid-new", (), CA), Account("admin"))
        assert reader.read() == before

    assert (store.directory / name).read_text() != before


@pytest.mark.parametrize("count", [8, pytest.param(50, marks=[pytest.mark.long, pytest.mark.timeout(240)])])
def test_concurrent_writers_lose_no_entry_and_tear_no_file(tmp_path: Path, count: int):
    store = Store(tmp_path / "data")
    store.add("shared", Entry("uuid-shared", (), CA), Account("admin"))
    search = os.pathsep.join(str(ROOT / folder) for folder in ("lib", "tests/support"))
    environment = {**os.environ, "PYTHONPATH": search}
    waiting, go = os.pipe()
    words = [[str(store.directory), str(n)] for n in range(1, count + 1)]
    writers = [preloaded.start("programs.store_writer", each, environment, (waiting, 1, 2)) for each in words]
    os.close(waiting)
    try:
        os.close(go)
        deadline = time.monotonic() + 220
        seen = 0
        while any(w.poll() is None for w in writers):
            assert time.monotonic() < deadline
            now = len(store.controllers().entries)  # Raises for a torn file.
            assert now >= seen, "an entry was lost"
            seen = now
            time.sleep(0.005)
    finally:
        for writer in writers:
            writer.kill()
            writer.wait()

    controllers, accounts = store.controllers(), store.accounts()
    assert [w.returncode for w in writers] == [0] * count
    assert set(controllers.entries) == {"shared", *(f"c{n}" for n in range(1, count + 1))}
    for n in range(1, count + 1):
        assert controllers.entries[f"c{n}"].api_endpoints[0] == f"10.0.1.{n}:17070"
        assert len(controllers.entries[f"c{n}"].api_endpoints) == 2
        assert accounts.entries[f"c{n}"].password == str(n)
    assert set(controllers.entries["shared"].api_endpoints) == {f"10.1.0.{n}:17070" for n in range(1, count + 1)}
    assert {p.name for p in store.directory.iterdir()} == {CONTROLLERS, ACCOUNTS, LOCK, COOKIES}
