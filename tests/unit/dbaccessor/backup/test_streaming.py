"""Streaming an archive: every error that ends the stream early is raised to the reader."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from dbaccessor import errors
from dbaccessor.backup import log_content, streaming
from dbaccessor.backup.archive import Manifest
from dbaccessor.network.dial import DialError
from dbaccessor.state.identity import Epoch
from fakes.fake_node import FakeNode, healthy_leader

MANIFEST = Manifest(
    made="t", version="1", dqlite_version="1.18", controller_id="0", cluster_uuid="u", epoch=Epoch(1, "a")
)


async def read(connector: object, dialer: object) -> None:
    async with asyncio.timeout(5):
        stream = streaming.stream(
            cast(Any, connector), cast(Any, dialer), Path("/nowhere"), ["controller"], ["controller"], MANIFEST
        )
        async for _ in stream:
            raise AssertionError("there is nothing to send")


@pytest.mark.parametrize("error", [errors.Refused("no"), ValueError("what is this"), KeyError()])
def test_stream_raises_any_early_error_to_its_reader(error: Exception):
    async def to_leader(**_: object) -> None:
        raise error

    with pytest.raises(type(error)) as heard:
        asyncio.run(read(SimpleNamespace(to_leader=to_leader), SimpleNamespace()))
    assert heard.value is error


def test_leader_that_refuses_the_copy_raises_not_ready():
    async def open_stream(name: str, purpose: str) -> None:
        raise DialError(f"{name} refuses")

    async def play() -> None:
        async with FakeNode(healthy_leader) as node:
            dialer = SimpleNamespace(caller=SimpleNamespace(name="another"), open_stream=open_stream)
            with pytest.raises(errors.NotReady, match="cannot copy the leader's data: .* refuses"):
                await read(node, dialer)

    asyncio.run(play())


def test_marker_replaced_by_a_snapshot_is_tried_three_times_in_an_empty_directory(monkeypatch):
    found = []

    async def take(_connector, _dialer, _local_data, folder, _progress):
        found.append(list(folder.iterdir()))
        (folder / "0.sqlite").touch()
        return log_content.write_marked(folder, folder, 7)

    monkeypatch.setattr(streaming, "_capture", take)

    with pytest.raises(errors.NotReady, match="try again"):
        asyncio.run(read(None, None))
    assert found == [[], [], []]
