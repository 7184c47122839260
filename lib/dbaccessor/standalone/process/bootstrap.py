"""Decides whether a member should bootstrap the cluster, without instructions from an operator.

An empty disk proves nothing, because a member that has lost its disk looks like a new one. Only the member with the
lowest id ever bootstraps, and only after every other member has confirmed that it is not in a cluster either.

A member that lists only itself has no one to ask, but commands may have added members, or its list may have been
truncated. It therefore listens for connections from other members first. If they only connect after the bootstrap, the
member stops serving (`dbaccessor.member.policy.cluster_identity.claim_wait`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from dbaccessor import timing
from dbaccessor.conf import Change, Changes
from dbaccessor.member.proxy import listener
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.network.dial import AddressBook, Caller, Conversation, Dialer, DialError, Distrusted
from dbaccessor.network.handshake import Answer, Hello, MembershipRequest, Outcome
from dbaccessor.problems import phrases
from dbaccessor.standalone.settings import Settings
from dbaccessor.state.store import Store
from dbaccessor.support import natural_order
from dbaccessor.support.text import host_port

_PAUSE_SECONDS = 0.1
# A running member connects to each listed address once per round.
_LISTEN_ROUNDS = 2
_EXISTING_CLUSTER_MESSAGE = (
    "member {} of an existing cluster is connecting to this address, so this member will not bootstrap a second"
    " cluster. To join, start it with that cluster's `members` and `cluster`. For a new cluster, use another port or"
    " stop the existing cluster, then start this member again"
)


async def may_bootstrap(settings: Settings, state_dir: Path, on_wait: Callable[[str], None]) -> bool:
    """Return whether this member bootstraps the cluster. Blocks until that is certain, reporting why to `on_wait`."""
    members = dict(settings.members)
    store = Store(state_dir)
    has_data = store.identity() is not None or (store.data_dir.is_dir() and any(store.data_dir.iterdir()))
    if has_data or min(members, key=_rank) != settings.listed_id:
        return False
    del members[settings.listed_id]
    dialer = Dialer(Caller(), AddressBook(settings.port), timing.for_latency(settings.network_latency_ms))
    dialer.keyring = settings.keyring
    while True:
        answers = await asyncio.gather(*(_ask(dialer, member, address) for member, address in members.items()))
        if any(isinstance(answer, Answer) and _shows_existing_cluster(answer) for answer in answers):
            return False
        if not (problems := [answer for answer in answers if isinstance(answer, str)]):
            return True
        on_wait(
            f"the other members must also be started ({', '.join(members)}). This member has no data, and will only"
            f" bootstrap the cluster once all the others respond: {'; '.join(problems)}"
        )
        await asyncio.sleep(_PAUSE_SECONDS)


def _rank(member: str) -> list[str | int]:
    """Return the sort key of an id, ignoring a host name's trailing dot, which only some machines' lists may have."""
    return natural_order.key(member.replace(".:", ":").removesuffix("."))


def _shows_existing_cluster(answer: Answer) -> bool:
    """Return whether the response shows that a cluster exists.

    Even a member without data may know of members that were added by commands and that this one does not list.
    """
    return bool(answer.cluster_uuid or answer.holds_data or (answer.changes and answer.changes.members))


async def hear_cluster(settings: Settings, on_wait: Callable[[str], None]) -> Changes | None:
    """Listen for an existing cluster that includes this member, and return its membership changes.

    Return None if this member may bootstrap. If any other cluster connects, and it has not removed this member, the
    wait no longer times out.
    """
    if len(settings.members) > 1:
        return None
    loop = asyncio.get_running_loop()
    hellos = asyncio.Queue[Hello]()

    def on_hello(hello: Hello) -> None:
        if hello.controller_id and hello.dqlite_id:  # Neither a client nor a member without data has both.
            loop.call_soon_threadsafe(hellos.put_nowait, hello)

    proxy = Proxy(_refuse, on_hello)
    times = timing.for_latency(settings.network_latency_ms)
    proxy.keyring = settings.keyring
    proxy.start()
    try:
        await _listen(proxy, settings, on_wait)
        on_wait("this member has no data, and is listening for an existing cluster before it bootstraps one")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_LISTEN_ROUNDS * (times.watch_seconds + times.ask_seconds)) as limit:
                while True:
                    hello = await hellos.get()
                    own_changes = _own_changes(hello, settings)
                    if own_changes and all(change.removed for change in own_changes):
                        continue
                    if own_changes and settings.means_cluster(hello.cluster_uuid):
                        return hello.changes
                    if limit.when() is not None:
                        limit.reschedule(None)
                        on_wait(_EXISTING_CLUSTER_MESSAGE.format(hello.controller_id))
        return None
    finally:
        await proxy.stop()


def _own_changes(hello: Hello, settings: Settings) -> list[Change]:
    """Return the changes in the caller's cluster that affect a member with this one's id or address."""
    book = AddressBook(settings.port)
    members = hello.changes.members.items() if hello.changes is not None else ()
    return [c for i, c in members if i == settings.local_id or book.is_same(c.address, settings.address or "")]


async def _listen(proxy: Proxy, settings: Settings, on_wait: Callable[[str], None]) -> None:
    address = settings.listen_address
    while True:
        try:
            first, *more = listener.local_ips(address, local_only=settings.secret is None)
            return await proxy.listen(first, host_port.split(address, 0)[1], *more)
        except listener.CannotListen as error:
            on_wait(str(error.problem))
        await asyncio.sleep(_PAUSE_SECONDS)


async def _refuse(_: MembershipRequest) -> Outcome:
    return Outcome(False, "this member is not in a cluster")


async def _ask(dialer: Dialer, member: str, address: str) -> Answer | str:
    """Return the member's response, or the reason why there is none."""
    try:
        with contextlib.closing(Conversation(dialer, address)) as conversation:
            answer = await conversation.ask()
    except Distrusted as error:
        return f"{error} ({phrases.STANDALONE.trust})"
    except DialError as error:
        return str(error)
    # A member that is listed without an id may have kept one from an earlier address.
    if answer.controller_id == member or (member == address and dialer.book.is_same(answer.address, address)):
        return answer
    conversation.look_elsewhere()
    problem = f"{address} should be member {member}, but responded as {answer.controller_id or 'none'}"
    return f"{problem} (give every machine the same `members`)"
