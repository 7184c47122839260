"""Executes membership commands on a running member, and applies those run elsewhere to its controller.conf.

Commands are serialized by a transaction on a single database row. The members then exchange all changes in every
identity request and response. The database alone is not enough: a member that was down may not know the leader's
address, a removed member is not allowed to read, and a restore rolls rows back.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection
from pathlib import Path
from typing import Final, Protocol

import msgspec

from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.conf import BadConf, Changes, ControllerConf
from dbaccessor.dqlite.protocol.wire import Role
from dbaccessor.epoch import Epoch
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.proxy import listener
from dbaccessor.member.worker import Worker
from dbaccessor.network.dial import DialError, Distrusted
from dbaccessor.standalone import command_socket
from dbaccessor.standalone.command_socket import Request
from dbaccessor.standalone.process import membership_plan
from dbaccessor.standalone.process.membership_plan import Facts, Plan
from dbaccessor.state.identity import controller_of
from dbaccessor.state.reading import NewerFile
from dbaccessor.state.store import Store
from dbaccessor.support import decoding, natural_order, ticks
from dbaccessor.support.text import host_port

log = logging.getLogger(__name__)

_TICK_SECONDS: Final = 0.25
_PAUSE_SECONDS: Final = 0.1
_ROW_SECONDS: Final = 2.0
_LEADER_SECONDS: Final = 5.0
_DECIDE_SECONDS: Final = 20.0
_EFFECT_SECONDS: Final = 30.0
_AFTER_REBUILD: Final = (
    "the others will rejoin when they reach this member; use replace-member or remove-member for any that are lost"
)
_READ: Final = "SELECT value FROM controller_config WHERE \"key\" = 'member-changes'"
_WRITE: Final = (
    "INSERT INTO controller_config (\"key\", value) VALUES ('member-changes', ?)"
    ' ON CONFLICT ("key") DO UPDATE SET value = excluded.value'
)


class _Row(msgspec.Struct, frozen=True):
    """The membership changes, as stored in the database.

    The row is only valid in its own epoch. A row from a backup could remove a member that the operator has listed
    since.
    """

    epoch: Epoch
    changes: Changes


class Save(Protocol):
    def __call__(self, changes: Changes, nodeless: Collection[str]) -> None:
        """Write controller.conf with these changes. `nodeless` are the kept ids for which the leader has no node."""


async def run(worker: Worker, state_dir: Path, departed: Collection[str], save: Save) -> None:
    """Run until cancelled. Start this before the accessor is serving, because the node may need the changes first.

    `departed` is the member's argument of that name.
    """
    await _Service(worker, state_dir, departed, save).run()


class _Service:
    """Executes membership commands, and saves the changes that other members report."""

    def __init__(self, worker: Worker, state_dir: Path, departed: Collection[str], save: Save) -> None:
        self._worker = worker
        self._advertisement = worker.parts.advertisement
        self._dialer = worker.parts.dialer
        self._proxy = worker.parts.proxy
        self._peer_news = worker.parts.peer_news
        self._state_dir = state_dir
        self._departed = frozenset(departed)
        self._save = save
        self._loop = asyncio.get_running_loop()
        # All the changes that this process has learned of. They may be ahead of the active configuration.
        self._known_changes = Changes()
        self._problem = ""

    async def run(self) -> None:
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
            try:
                await stack.enter_async_context(command_socket.serving(self._state_dir, self._execute))
            except OSError as error:  # A full disk must not prevent the member from starting.
                log.warning("membership commands will not work in %s: %s", self._state_dir, error)
            group.create_task(self._watch_row())
            while True:
                self._merge_changes()
                await ticks.next_tick(_TICK_SECONDS)

    async def _watch_row(self) -> None:
        """On the leader, pick up a change whose member crashed after committing it but before telling the others."""
        while True:
            await ticks.next_tick(_ROW_SECONDS)
            if self._worker.state == "serving" and self._worker.view.leading:
                with contextlib.suppress(errors.DbAccessorError, OSError):
                    self._merge_changes(
                        self._from_row((await self._worker.databases.database(CONTROLLER).read(_READ)).rows)
                    )

    def _from_row(self, rows: Collection[Collection[object]]) -> Changes:
        for (value,) in rows:
            with contextlib.suppress(msgspec.DecodeError):
                row = decoding.from_json(str(value), _Row)
                identity = self._worker.identity
                if identity is not None and row.epoch == identity.epoch:
                    return row.changes
        return Changes()

    def _merge_changes(self, *extra: Changes) -> bool:
        """Save the changes that other members reported, plus `extra`. Return whether all are already in effect."""
        conf = self._worker.conf
        identity = self._worker.identity
        if conf is None or conf.changes is None:
            return False
        # Ignore removed members, unless raft lists them: the cluster may have been recovered from such a member's data.
        ignored = set(conf.departed) - {controller_of(member.name) for member in self._worker.view.members}
        reports = [report for sender, report in self._peer_news.changes.copy().items() if sender not in ignored]
        if identity is not None:
            cluster_id = (identity.superseded or identity.epoch).cluster_id
        elif len(ids := {report.cluster_id for report in reports}) == 1:
            cluster_id = ids.pop()  # A member without data needs the changes to find the leader.
        else:
            return False
        self._known_changes = Changes.of_cluster(cluster_id, [conf.changes, self._known_changes, *reports, *extra])
        is_in_effect = self._known_changes.members == conf.changes.members
        nodeless = self._nodeless(conf)
        if is_in_effect and not nodeless:
            return True
        try:
            self._save(self._known_changes, nodeless)
            self._worker.nudge()
            self._problem = ""
        except (BadConf, NewerFile, OSError) as error:
            if str(error) != self._problem:
                log.error("cannot save a membership change: %s", error)
            self._problem = str(error)
        return is_in_effect

    def _nodeless(self, conf: ControllerConf) -> set[str]:
        if not conf.kept or self._worker.state != "serving":
            return set()
        view = self._worker.view
        if not view.members or not (view.leading or view.leader_answer is not None):
            return set()
        remembered = {known.controller_id for known in Store(self._state_dir).recorded_members().known}
        return (conf.others.keys() & conf.kept) - remembered - {controller_of(member.name) for member in view.members}

    async def _execute(self, request: Request) -> str:
        if request.command == "rebuild":
            outcome = await self._worker.commands.rebuild(request.force)
            if not outcome.done:
                raise errors.Refused(outcome.reason)
            return f"{outcome.reason}\n{_AFTER_REBUILD}"
        if request.address or request.command == "add-member":
            request = await self._check_newcomer(request)
            listening = self._proxy.listening
            if error := listener.loopback_problem(self._conf, listening, [request.address]):
                raise errors.Refused(
                    f"{request.address} would be unable to join, because {error.cause}: {error.problem.remedy}"
                )
        plan = await self._decide_with_retries(request)
        log.info("%s: %s", request.command, dict(plan.changes) or "no changes")
        return await self._await_effect(plan)

    async def _decide_with_retries(self, request: Request) -> Plan:
        deadline = self._loop.time() + _DECIDE_SECONDS
        while True:
            try:
                return await self._decide(request)
            except membership_plan.NotYet:
                if self._loop.time() >= deadline:
                    raise
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _check_newcomer(self, request: Request) -> Request:
        """Return the request with a normalized address, and with the id of the member that responds there."""
        try:
            address = host_port.parse(request.address)
        except host_port.BadAddress as error:
            raise errors.Refused(str(error)) from error
        if address.is_wildcard:
            raise errors.Refused(
                f"{address} does not identify a machine: specify the address at which the other members reach the"
                " new one"
            )
        request = msgspec.structs.replace(request, address=str(address))
        if self._dialer.keyring is None and address.is_remote:
            return request  # Send nothing unencrypted. `membership_plan` refuses this.
        try:
            answer = await self._dialer.ask(request.address)
        except Distrusted as error:
            raise errors.Refused(f"{error}: correct the address, or give that member this `secret`") from error
        except DialError:
            return request
        if request.new_id not in ("", answer.controller_id):
            raise errors.Refused(f"{address} responded as member {answer.controller_id}: correct the id or the address")
        if answer.holds_data and not self._advertisement.cluster.includes(
            answer.cluster_uuid, answer.epoch, answer.name
        ):
            raise errors.Refused(
                f"{address} has the data of another cluster: correct the address, or start that member with an empty"
                " directory and this cluster's `members`"
            )
        if answer.changes is None:
            raise errors.Refused(f"{address} would not learn of membership changes: run connect or serve there")
        return msgspec.structs.replace(request, new_id=answer.controller_id)

    async def _decide(self, request: Request) -> Plan:
        """Commit the change, and save it here. Raises Refused, NotReady and Indefinite."""
        view = await self._await_leader()

        async def decide(tx: Transaction) -> tuple[Plan, Changes]:
            if not self._merge_changes(self._from_row((await tx.query(_READ)).rows)):
                raise membership_plan.NotYet(self._problem or "another membership change is in progress: try again")
            facts = self._facts(view)
            plan = membership_plan.plan(request, facts)
            if not plan.changes or view.identity is None:
                return plan, facts.changes
            changes = Changes(facts.changes.cluster_id, membership_plan.whole_list(plan, facts))
            await tx.execute(_WRITE, (msgspec.json.encode(_Row(view.identity.epoch, changes)).decode(),))
            return plan, changes

        plan, changes = await self._worker.databases.database(CONTROLLER).run(decide)
        self._merge_changes(changes)
        return plan

    async def _await_leader(self) -> ClusterView:
        """Wait for a leader, and return a view from a fresh survey of all members. Raises NotReady."""
        deadline = self._loop.time() + _LEADER_SECONDS
        while not (view := await self._worker.survey()).leader or self._worker.state != "serving":
            if self._loop.time() >= deadline:
                waits = (str(w.problem) for w in self._worker.status().waits if w.remedy)
                reason = "; ".join(waits) or "see dbaccessor status"
                raise errors.NotReady(f"nothing was changed because this member has no leader: {reason}")
            await asyncio.sleep(_PAUSE_SECONDS)
        return view

    def _facts(self, view: ClusterView) -> Facts:
        ids = {member.dqlite_id: controller_of(member.name) for member in view.members}
        stored_members = Store(self._state_dir).members()
        return Facts(
            conf=self._conf,
            changes=self._known_changes,
            epoch=view.identity.epoch.number if view.identity is not None else 0,
            nodes=frozenset(ids.values()),
            voters=frozenset(ids[member.dqlite_id] for member in view.members if member.role is Role.VOTER),
            answering=frozenset(ids[i] for i in ids.keys() & view.alive),
            healthy=frozenset(ids[i] for i in ids.keys() & view.alive - view.member_problems.keys()),
            outdated=frozenset(i for i, a in view.last_answers.items() if a.changes is None and i in ids.values()),
            remembered=frozenset(known.controller_id for known in stored_members.known),
            departed=self._departed,
            aliases=stored_members.aliases,
        )

    @property
    def _conf(self) -> ControllerConf:
        assert self._worker.conf is not None
        return self._worker.conf

    async def _await_effect(self, plan: Plan) -> str:
        """Wait until the running members know of the change and the old node is gone. Return the next steps."""
        deadline = self._loop.time() + _EFFECT_SECONDS
        while True:
            view = await self._worker.survey()
            nodes = {controller_of(member.name) for member in view.members}
            reported = {i: a.changes for i, a in view.answers.items() if i in nodes and a.changes is not None}
            behind = [i for i, changes in reported.items() if not changes.includes(plan.changes)]
            has_leader = view.leading or view.leader_answer is not None
            if self._merge_changes() and has_leader and not behind and plan.removed_id not in nodes:
                return "\n".join(_report(plan, self._conf, view))
            if self._loop.time() >= deadline:
                keep_running = f"keep member {plan.removed_id} running until dbaccessor status no longer lists it"
                remedy = (
                    keep_running if plan.removed_id in nodes else f"see the log of member {', '.join(behind) or 'here'}"
                )
                raise errors.Indefinite(f"the change has been recorded but is still in progress: {remedy}")
            await asyncio.sleep(_PAUSE_SECONDS)


def _report(plan: Plan, conf: ControllerConf, view: ClusterView) -> list[str]:
    lines = [f"member {plan.removed_id} has been removed: stop it permanently"] if plan.removed_id else []
    running = {controller_of(member.name) for member in view.members if member.dqlite_id in view.alive}
    if plan.added_id in running:
        lines.append(f"{plan.added_id} is a member")
    elif plan.added_id in view.answers:
        lines.append(f"member {plan.added_id} is joining: dbaccessor status shows when it has caught up")
    elif plan.added_id:
        addresses = conf.db_bind_addresses
        members = ",".join(i if i == addresses[i] else f"{i}={addresses[i]}" for i in natural_order.sort(addresses))
        lines.append(f"member {plan.added_id} can now join: start it with an empty directory and the members {members}")
    elif len(view.members) < 3:
        lines.append("the cluster has fewer than three members, so losing one stops writes")
    return [
        *lines,
        "update `members` on every machine (no restart is needed): a member that loses its disk relies on it",
    ]
