"""Decides whether a member founds the cluster, when no operator says so.

An empty disk proves nothing, because a member that has lost its disk looks like a new one. So only the member with the
lowest id ever founds, and only after every other member has answered that it belongs to no cluster either.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from dbaccessor import naturalorder, timing
from dbaccessor.embedded.settings import Settings
from dbaccessor.network.dial import AddressBook, Caller, Conversation, Dialer, DialError
from dbaccessor.network.preamble import Answer
from dbaccessor.state.store import Store

_PAUSE_SECONDS = 0.1


async def may_found(settings: Settings, state_dir: Path, on_wait: Callable[[str], None]) -> bool:
    """Return whether this member founds the cluster. Waits until that is certain, and tells `on_wait` for what."""
    members, store = dict(settings.members), Store(state_dir)
    has_data = store.identity() is not None or (store.data_dir.is_dir() and any(store.data_dir.iterdir()))
    if has_data or naturalorder.sort(members)[0] != settings.listed_id:
        return False
    del members[settings.listed_id]
    dialer = Dialer(Caller(), AddressBook(settings.port), timing.for_latency(settings.network_latency_ms))
    dialer.keyring = settings.keyring
    while True:
        answers = await asyncio.gather(*(_ask(dialer, member, address) for member, address in members.items()))
        if any(isinstance(answer, Answer) and (answer.cluster_uuid or answer.holds_data) for answer in answers):
            return False
        if not (problems := [answer for answer in answers if isinstance(answer, str)]):
            return True
        on_wait(f"this member has no data, and founds the cluster only when all others answer: {'; '.join(problems)}")
        await asyncio.sleep(_PAUSE_SECONDS)


async def _ask(dialer: Dialer, member: str, address: str) -> Answer | str:
    """Return the member's answer, or why there is none."""
    try:
        with contextlib.closing(Conversation(dialer, address)) as conversation:
            answer = await conversation.ask()
    except DialError as error:
        return str(error)
    # A member that is listed without an id may have brought one along from an earlier address.
    if answer.controller_id == member or (member == address and dialer.book.is_same(answer.address, address)):
        return answer
    conversation.look_elsewhere()
    return f"{address} does not answer as member {member}, but as {answer.controller_id or 'none'}"
