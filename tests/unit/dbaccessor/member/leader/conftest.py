"""The rows of the nodes, as a set of names."""

from __future__ import annotations

import pytest

from dbaccessor.network.preamble import MembershipRequest
from dbaccessor.schema import noderows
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

    async def read(_: object) -> tuple[tuple[noderows.NodeRow, ...], tuple[()]]:
        return tuple(noderows.NodeRow(controller_of(name), name, "", 5) for name in sorted(there)), ()

    monkeypatch.setattr(noderows, "record_joining", record)
    monkeypatch.setattr(noderows, "rows", read)
    monkeypatch.setattr(noderows, "delete", delete)
    return there
