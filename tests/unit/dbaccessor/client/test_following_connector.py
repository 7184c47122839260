"""The error that a program gets when the members that it knows have no leader."""

import asyncio

import pytest

from dbaccessor import errors
from dbaccessor.client.following_connector import FollowingConnector
from dbaccessor.epoch import Epoch
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer, Sighting


def test_error_names_responding_then_silent_then_former_members(monkeypatch):
    async def ask(conversation, entry=0):
        if conversation.address != "db1":
            raise dial.DialError(f"{conversation.address} is silent")
        sightings = (Sighting("d", "db4:17666"),)
        return Answer(accepted=True, controller_id="db1", cluster_uuid="u", epoch=Epoch(1, "e"), sightings=sightings)

    async def search():
        connector = FollowingConnector(lambda: {name: name for name in ("db1", "db2", "db4")}, 17666, None, None)
        await connector.find_leader(deadline=asyncio.get_running_loop().time() + 1)

    monkeypatch.setattr(dial.Conversation, "ask", ask)

    with pytest.raises(errors.NotReady, match=r"no quorum.* db1 \(db4 is silent; no longer listed: db2 is silent\)"):
        asyncio.run(search())
