"""The rows of the nodes, as a set of names."""

from __future__ import annotations

import pytest

from dbaccessor.member import node_rows
from dbaccessor.network.handshake import MembershipRequest
from dbaccessor.state.identity import controller_of


@pytest.fixture(autouse=True)
def rows(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The rows of joining nodes, which are written before a node is added."""
    there: set[str] = set()

    async def record(_: object, request: MembershipRequest, generation: int) -> None:
        assert generation == 5
        there.add(request.name)

    async def delete(_: object, name: str) -> None:
        there.discard(name)

    async def read(_: object) -> tuple[tuple[node_rows.NodeRow, ...], tuple[()]]:
        return tuple(node_rows.NodeRow(controller_of(name), name, "", 5) for name in sorted(there)), ()

    monkeypatch.setattr(node_rows, "record_joining", record)
    monkeypatch.setattr(node_rows, "rows", read)
    monkeypatch.setattr(node_rows, "delete", delete)
    return there
