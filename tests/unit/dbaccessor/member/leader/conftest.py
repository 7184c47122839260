"""A fake for the node rows, which stores them as a set of names."""

from __future__ import annotations

import pytest

from dbaccessor.member import node_rows
from dbaccessor.network.handshake import MembershipRequest
from dbaccessor.state.identity import controller_of


@pytest.fixture(autouse=True)
def rows(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Return the names of the nodes that have a row. A joining node's row is written before the node is added."""
    names: set[str] = set()

    async def record(_: object, request: MembershipRequest, generation: int, _cluster_uuid: str) -> None:
        assert generation == 5
        names.add(request.name)

    async def delete(_: object, name: str) -> None:
        names.discard(name)

    async def read(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[()]]:
        return tuple(node_rows.NodeRow(controller_of(name), name, "", 5) for name in sorted(names)), ()

    monkeypatch.setattr(node_rows, "record_joining", record)
    monkeypatch.setattr(node_rows, "rows", read)
    monkeypatch.setattr(node_rows, "delete", delete)
    return names
