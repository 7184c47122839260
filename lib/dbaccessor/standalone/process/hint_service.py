"""Answers queries from local programs (`dbaccessor.state.hint_socket`), using the member's connections.

Responses are never cached. Each is based on a request sent after the query arrived, so it is as fresh as the program's
own request would be. Concurrent queries share one request.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
from pathlib import Path
from typing import assert_never
from weakref import WeakValueDictionary

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.client.local_reads import library
from dbaccessor.client.own_member import CONFIRM_SECONDS
from dbaccessor.member.worker import Worker
from dbaccessor.network.dial import Conversation
from dbaccessor.standalone import settings
from dbaccessor.state import hint_socket, socket_server
from dbaccessor.state.hint_socket import HasDatabase, Hint, LeaderHasBuild, LeaderQuery, Question
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.state.socket_server import Caller

log = logging.getLogger(__name__)


async def run(worker: Worker, state_dir: Path) -> None:
    """Answer queries until cancelled."""
    with contextlib.closing(Service(worker)) as service:
        try:
            async with socket_server.serving(state_dir, hint_socket.FILE_NAME, service.serve):
                await asyncio.Event().wait()
        except OSError as error:  # A full disk must not prevent the member from starting.
            log.warning("each program using %s will have to find the leader itself: %s", state_dir, error)


class Service:
    """Computes the responses. Use it only on the worker's event loop."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._dialer = worker.parts.dialer
        self._node = worker.parts.node
        self._departure = worker.parts.departure
        self._conversation: Conversation | None = None  # With the most recently queried leader.
        self._leader = SharedQuery(self._find_leader)
        self._build = SharedQuery(self._read_build)
        self._completions: WeakValueDictionary[str, SharedQuery[None]] = WeakValueDictionary()

    async def serve(self, caller: Caller) -> None:
        hint = None
        with contextlib.suppress(errors.DbAccessorError, OSError, ValueError):
            if (question := hint_socket.decode_question(await caller.read_first_line())) is not None:
                hint = await self.answer(question)
        caller.reply(hint)

    async def answer(self, question: Question) -> Hint | None:
        """Return a hint if the answer is yes, or else None. Raises DbAccessorError and OSError, which also mean no."""
        identity = self._worker.identity
        if identity is None or self._worker.state != "serving" or self._departure.stopping:
            return None
        hint = await self._find_hint(question, identity)
        return hint if self._worker.identity == identity else None

    def close(self) -> None:
        self._leader.cancel()
        self._build.cancel()
        for completion in self._completions.values():
            completion.cancel()
        self._hang_up()

    async def _find_hint(self, question: Question, identity: Identity) -> Hint | None:
        confirmation = Hint(identity.cluster_uuid, identity.epoch)
        match question:
            case LeaderQuery():
                return await self._leader.answer()
            case HasDatabase(name, is_complete=True) if name != CONTROLLER:
                completion = self._completions.setdefault(name, SharedQuery(functools.partial(self._complete, name)))
                await completion.answer()
                return confirmation
            case HasDatabase(name):
                await self._worker.databases.require(name, asyncio.get_running_loop().time() + CONFIRM_SECONDS)
                return confirmation
            case LeaderHasBuild(row):
                return confirmation if await self._build.answer() == row else None
            case _:
                assert_never(question)

    async def _find_leader(self) -> Hint | None:
        """Confirm that this member's leader is still leading. It may just have been killed or frozen."""
        identity = self._worker.identity
        leader = self._worker.view.leader
        if identity is None or not leader:
            return None
        if leader == identity.name:
            probe = await self._node.ask()
            is_confirmed = probe is not None and probe.leader == leader
        else:
            answer = await self._conversation_with(self._dialer.address_of(leader)).ask()
            is_confirmed = answer.leading and answer.name == leader and answer.epoch == identity.epoch
        if not is_confirmed:
            return None
        return Hint(identity.cluster_uuid, identity.epoch, leader, self._addresses(leader), self._worker.view.stall)

    def _conversation_with(self, address: str) -> Conversation:
        if self._conversation is None or self._conversation.address != address:
            self._hang_up()
            self._conversation = Conversation(self._dialer, address, patient=True)
        return self._conversation

    def _hang_up(self) -> None:
        if self._conversation is not None:
            self._conversation.close()

    def _addresses(self, leader: str) -> dict[str, str]:
        """Return the addresses at which a local program can reach the running members."""
        running = {controller_of(leader), *(answer.controller_id for answer in self._worker.view.running.values())}
        addresses = {member: address for member, address in self._dialer.book.addresses.items() if member in running}
        conf = self._worker.conf
        if conf is not None and conf.listen and conf.listen_address:
            addresses[conf.controller_id] = settings.from_here(conf.listen_address)
        return addresses

    async def _complete(self, name: str) -> None:
        await self._worker.databases.finish_creation(name, deadline_seconds=CONFIRM_SECONDS)

    async def _read_build(self) -> tuple[object, ...]:
        controller = self._worker.databases.database(CONTROLLER)
        return tuple((await controller.read(library.BUILD_QUERY, deadline_seconds=CONFIRM_SECONDS)).one())
