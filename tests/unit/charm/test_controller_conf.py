"""The content of controller.conf, and its atomic replacement."""

import os
import stat
from pathlib import Path
from typing import Any

import jinja2
import msgspec
import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

import controller_conf
from dbaccessor import conf

VIEW = conf.ControllerConf(
    controller_id="0",
    generation=4,
    cluster_uuid="8d0e0000-0000-4000-8000-000000000000",
    bootstrap_controller="0",
    db_bind_addresses={"0": "10.6.6.6", "3": "fd00::6"},
    db_unresolved=("2",),
    departed=("1",),
    db_voters=("0", "3"),
    db_last_index=123,
)
_text = st.text(max_size=20)
_id = st.from_regex(r"[0-9a-z]{1,6}", fullmatch=True) | st.sampled_from(["null", "true", "no", "1e3", "~", "0x1"])


def test_every_string_is_quoted_so_that_an_id_stays_a_string():
    text = controller_conf.render(VIEW)

    document = yaml.safe_load(text)
    assert document["controller-id"] == "0"
    assert document["db-bind-addresses"] == {"0": "10.6.6.6", "3": "fd00::6"}
    assert document["db-unresolved"] == ["2"]
    assert '"0": "10.6.6.6"' in text


@given(
    st.builds(
        conf.ControllerConf,
        controller_id=_id,
        generation=st.integers(0, 1 << 40),
        cluster_uuid=_text,
        bootstrap_controller=_text,
        bootstrapped=st.booleans(),
        db_bind_addresses=st.dictionaries(_id, st.ip_addresses().map(str), max_size=4).filter(
            lambda addresses: len(set(addresses.values())) == len(addresses)
        ),
        db_voters=st.lists(_id, max_size=3).map(tuple),
        db_last_index=st.integers(0, 1 << 60),
        network_latency_ms=st.integers(5, 1000),
        lease_seconds=st.integers(5, 300),
        application=_text,
        management_space=st.none()
        | st.builds(
            conf.ManagementSpace,
            st.sampled_from(["mgmt", "no", "1e3", "a-b"]),
            st.lists(st.ip_addresses().map(str), max_size=3).map(tuple),
        ),
        metrics=st.none()
        | st.builds(
            conf.MetricsEndpoint,
            st.integers(1, 65535),
            st.lists(st.ip_addresses().map(str), max_size=3).map(tuple),
        ),
        extra=st.dictionaries(_id.map(lambda key: f"x-{key}"), _text | st.integers() | st.lists(_text), max_size=3),
    )
)
def test_rendered_conf_parses_back_to_the_same_view(view: conf.ControllerConf):
    assert conf.parse(controller_conf.render(view)) == view


def test_invalid_view_raises_not_rendered_and_keeps_the_file(tmp_path: Path):
    controller_conf.write(VIEW, tmp_path)
    before = (tmp_path / conf.FILE_NAME).read_text()
    twice = msgspec.structs.replace(VIEW, generation=5, db_bind_addresses={"0": "10.6.6.6", "3": "10.6.6.6"})

    with pytest.raises(controller_conf.NotRendered, match="both have"):
        controller_conf.write(twice, tmp_path)

    assert (tmp_path / conf.FILE_NAME).read_text() == before


def test_a_template_that_drops_a_value_is_noticed(monkeypatch: pytest.MonkeyPatch):
    templates = controller_conf.environment()
    assert templates.loader is not None
    source, _, _ = templates.loader.get_source(templates, "controller.conf.j2")
    lines = (line for line in source.splitlines(keepends=True) if not line.startswith("db-last-index"))
    broken = templates.overlay(loader=jinja2.DictLoader({"controller.conf.j2": "".join(lines)}))
    monkeypatch.setattr(controller_conf, "environment", lambda: broken)

    with pytest.raises(controller_conf.NotRendered, match="does not contain the intended values"):
        controller_conf.render(VIEW)


def test_unknown_keys_pass_through(tmp_path: Path):
    view = msgspec.structs.replace(VIEW, extra={"later": {"on": ["0", 0]}})

    controller_conf.write(view, tmp_path)

    found = controller_conf.read(tmp_path)
    assert found is not None
    assert found.extra == {"later": {"on": ["0", 0]}}


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({"generation": 3}, "backwards"),
        ({"departed": ()}, "published twice with different content"),
        ({"controller_id": "9"}, "controller-id changed"),
    ],
)
def test_invalid_successor_of_the_old_conf_is_not_written(tmp_path: Path, change: dict[str, Any], problem: str):
    controller_conf.write(VIEW, tmp_path)

    with pytest.raises(controller_conf.NotRendered, match=problem):
        controller_conf.write(msgspec.structs.replace(VIEW, **change), tmp_path)

    assert controller_conf.read(tmp_path) == VIEW


@pytest.mark.parametrize("garbage", [b"", b'schema: 1\ncontroller-id: "0', b"\xff\xfe\x00", b"- a list"])
def test_garbage_on_the_disk_counts_as_no_file_and_is_replaced(tmp_path: Path, garbage: bytes):
    (tmp_path / conf.FILE_NAME).write_bytes(garbage)

    assert controller_conf.read(tmp_path) is None
    assert controller_conf.write(VIEW, tmp_path)
    assert controller_conf.read(tmp_path) == VIEW


def test_writing_the_same_again_changes_nothing(tmp_path: Path):
    assert controller_conf.write(VIEW, tmp_path)
    before = (tmp_path / conf.FILE_NAME).stat()

    assert not controller_conf.write(VIEW, tmp_path)

    after = (tmp_path / conf.FILE_NAME).stat()
    assert (before.st_ino, before.st_mtime_ns) == (after.st_ino, after.st_mtime_ns)


@pytest.mark.parametrize("same_values", [False, True])
def test_conf_has_mode_0600_regardless_of_umask_and_old_mode(tmp_path: Path, same_values: bool):
    (tmp_path / conf.FILE_NAME).write_text(controller_conf.render(VIEW) if same_values else "old")
    (tmp_path / conf.FILE_NAME).chmod(0o644)
    previous = os.umask(0o022)
    try:
        controller_conf.write(VIEW, tmp_path)
    finally:
        os.umask(previous)

    assert stat.S_IMODE((tmp_path / conf.FILE_NAME).stat().st_mode) == 0o600
