"""Runs external commands: stop, leave permanently, rebuild as the only member, transfer leadership, and restart.

Commands can arrive at any time from the service manager, the charm, an operator, or the write-ahead log watcher. They
stop or change the node under `action_lock`, which each worker step also holds. The worker makes no decisions
while `leaving` or `stopping` is set.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass

import msgspec

from dbaccessor import errors
from dbaccessor.client.aio.namespaces import Databases
from dbaccessor.client.connectors import Connector
from dbaccessor.dqlite import quorum
from dbaccessor.dqlite.local_node import LocalNode
from dbaccessor.dqlite.protocol.connection import Role
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.executor import Executor
from dbaccessor.member.monitor import Monitor
from dbaccessor.member.node_manager import NodeManager
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy import forced_rebuild
from dbaccessor.member.policy.actions import Reconfigure
from dbaccessor.member.policy.decide import restart_problem
from dbaccessor.member.proxy import drain
from dbaccessor.member.proxy.drain import Drain
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.member.roster import Roster
from dbaccessor.member.waits import Departure, StatusRecord
from dbaccessor.network.dial import Dialer, DialError
from dbaccessor.network.handshake import MembershipRequest, Outcome
from dbaccessor.problems import phrases
from dbaccessor.state.identity import Identity, controller_of
from dbaccessor.state.store import Store
from dbaccessor.status import Absence, Handover
from dbaccessor.support import natural_order

log = logging.getLogger(__name__)

_LEAVE_SECONDS = 25.0
_PAUSE_SECONDS = 0.1
_TIMEOUT_SECONDS = 2.0
# `finish` waits this long for a node that does not stop.
_FINISH_SECONDS = 30.0


@dataclass(kw_only=True)
class Commands:
    """Runs one command at a time. Use it on the worker's loop. Setting `wake` triggers the worker's next step."""

    store: Store
    roster: Roster
    dialer: Dialer
    raft_dialer: RaftDialer
    drain: Drain
    node: NodeManager
    peers: PeerWatch
    connector: Connector
    databases: Databases
    monitor: Monitor
    executor: Executor
    status_record: StatusRecord
    departure: Departure
    wake: asyncio.Event

    def __post_init__(self) -> None:
        self.action_lock = asyncio.Lock()
        # An error that only a new process can recover from, or None. A command sets it, and the worker raises it.
        self.failure: RuntimeError | None = None

    async def stop(self, absence: Absence = "stop") -> None:
        """Let open transactions finish, hand over leadership and this node's vote, and stop the node.

        The caller then cancels `Worker.run`.
        """
        self.departure.stopping = True
        # Read the role first, because the leader may replace a retiring voter before the announcement finishes.
        was_voter = self.monitor.cluster_view().local_role == "voter"
        if self.node.running:
            self.monitor.publish()  # Until it is marked `retiring`, a response would look like this node's return.
            await self.peers.announce(absence)
        async with self.action_lock, AsyncExitStack() as drain_stack:
            self.status_record.set_state("stopped", "it was asked to stop")
            if self.node.running:
                await self.node.poll()  # Another stopping member may have just made this one the leader.
            if self.monitor.cluster_view().leading:
                await drain_stack.enter_async_context(self.drain.drained())
            elif self.monitor.cluster_view().leader:
                await self.drain.finish_own_transactions()
            self.databases.close()
            cluster_view = self.monitor.cluster_view()
            is_voter = was_voter or cluster_view.local_role == "voter"
            if is_voter and cluster_view.leader and len(cluster_view.members) > 1:
                await self._hand_over(cluster_view, drain_stack)
            self.raft_dialer.stop()  # Retries of failed connections would delay the node's stop.
            was_running = self.node.running
            await self.node.stop()
            if was_running:
                # Record where the closed segments of the log end, so that the next start notices a missing segment.
                self.roster.known.save(closed=disk_log.closed_until(self.store.data_dir))
            self.monitor.publish()

    async def finish(self) -> None:
        """Wait for a node that was stuck when `stop` returned. Call this if the process keeps running afterwards."""
        self.raft_dialer.stop()
        await self.node.finish(_FINISH_SECONDS)

    async def leave(self) -> Outcome:
        """Ask the leader to remove this node permanently. Idempotent. On failure, the outcome gives the reason."""
        identity = self.monitor.identity
        local = self.node.local
        if identity is not None and identity.state == "left":
            return self._record_left(identity, Outcome(True, "already left the cluster"))
        if identity is None or local is None:
            return Outcome(False, "this node is not a member, or is not running")
        if len(self.monitor.cluster_view().members) < 2:
            return Outcome(False, "this is the last member")
        self.departure.leaving = True
        self.monitor.publish()
        outcome = Outcome(False, "the removal did not complete")
        try:
            self.status_record.set_state("leaving", "asking the leader to remove this node")
            outcome = await request_removal(self.dialer, self.monitor.cluster_view, identity, local, self.drain)
            async with self.action_lock:
                identity = self.monitor.identity
                if outcome.done and identity is not None:
                    outcome = self._record_left(msgspec.structs.replace(identity, state="left"), outcome)
                    await self.executor.stop_node()
        except TimeoutError:
            outcome = Outcome(False, f"no leader removed this node within {_LEAVE_SECONDS:g} s")
        except (errors.DbAccessorError, OSError) as error:
            outcome = Outcome(False, f"{type(error).__name__}: {error}")
        except RuntimeError as error:
            self.failure = error  # The node has left, as `outcome` reports, but did not stop, so the process exits.
        finally:
            self.departure.leaving = False
        log.info("leaving: %s", outcome.reason)
        return outcome

    def _record_left(self, identity: Identity, outcome: Outcome) -> Outcome:
        """Record that this node has left, and return `outcome`. If the record cannot be saved, return a failure."""
        self.monitor.set_identity(identity)
        try:
            self.store.save_identity(identity)
        except OSError as error:
            return Outcome(
                False,
                f"the leader has removed this node, but the node cannot record that ({error}) and would rejoin after a"
                " restart: free up disk space and repeat the command",
            )
        return outcome

    async def rebuild(self, force: bool) -> Outcome:
        """Make this node the only member at an operator's request. The others then rejoin."""
        async with self.action_lock:
            cluster_view = await self.monitor.poll()
            problem, remedy = self.monitor.connection_problem()
            if problem and not force:
                # A local connection problem can make running controllers appear to be down, so always require force.
                advice = phrases.for_mode(self.roster.conf)
                outcome = Outcome(
                    False,
                    f"the others may still be running, and only this {advice.noun} cannot reach them: {problem}"
                    f" ({remedy}); fix that first. If you are sure that the others are shut down, repeat the command"
                    f" with {advice.force} instead",
                )
            else:
                voters = frozenset(m.name for m in cluster_view.members if m.role == Role.VOTER)
                plan = forced_rebuild.plan(self.monitor.view(cluster_view, self.executor.damage), voters, force=force)
                outcome = (
                    Outcome(False, plan) if isinstance(plan, str) else await self._become_single_member(plan, problem)
                )
        level = logging.WARNING if force or outcome.done else logging.INFO
        log.log(level, "rebuild-cluster%s: %s", " with force" if force else "", outcome.reason)
        self.wake.set()
        return outcome

    async def _become_single_member(self, action: Reconfigure, connection_problem: str) -> Outcome:
        old_identity = self.monitor.identity
        dropped_names = ", ".join(natural_order.sort(action.dropping)) or "none"
        summary = f"this node is now the only member; left behind: {dropped_names}"
        if action.gives_up:
            summary += f"; {action.gives_up}"
        if connection_problem:
            noun = phrases.for_mode(self.roster.conf).noun
            summary += (
                f"; they may still have been running, and only this {noun} could not reach them: {connection_problem}"
            )
        try:
            await self.executor.become_single_member(action)
        except RuntimeError as error:
            self.failure = error
            return Outcome(False, f"{error}; this process will exit, and the next one will continue")
        except (errors.DbAccessorError, OSError) as error:
            problem = f"{type(error).__name__}: {error}"
            new_identity = self.monitor.identity
            if old_identity is None or new_identity is None or new_identity.epoch == old_identity.epoch:
                return Outcome(False, problem)
            # Report success despite the error: the new epoch is saved permanently, and the worker will start the node.
            return Outcome(
                True, f"{summary} (epoch {new_identity.epoch}), but it is not running yet: {problem}; see its status"
            )
        return Outcome(True, summary)

    async def switch_over(self, target: str | None = None) -> Outcome:
        """Transfer leadership to another voter. The outcome names the new leader, or explains the failure.

        `target` is a controller id or a unit name. If it is omitted, this node must be the leader.
        """
        try:
            if target is not None:
                return await self._switch_to(target)
            successor = await self.transfer_leadership()
        except (errors.DbAccessorError, OSError) as error:
            return Outcome(False, f"leadership was not handed over: {error}")
        return Outcome(
            bool(successor),
            f"{successor} is now the leader" if successor else "no other voter could take over as leader",
        )

    async def _switch_to(self, target: str) -> Outcome:
        view = self.monitor.cluster_view()
        units = self.roster.conf.units if self.roster.conf is not None else {}
        members = {controller_of(member.name): member for member in view.members}
        successor = members.get(next((i for i, unit in units.items() if unit == target), target))
        if not view.leader:
            return Outcome(False, "the cluster has no leader: see `hactl status`")
        if successor is not None and successor.name == view.leader:
            return Outcome(True, f"{successor.name} is already the leader")
        healthy_ids = view.alive - view.member_problems.keys()
        candidates = {i: m for i, m in members.items() if m.role is Role.VOTER and m.dqlite_id in healthy_ids}
        if successor is None or successor not in candidates.values():
            choices = ", ".join(units.get(i, i) for i in natural_order.sort(candidates))
            return Outcome(False, f"{target} is not a healthy voter of this cluster; choose one of {choices}")
        async with self.drain.drained() if view.leading else drain.drained_leader(self.dialer, view.leader):
            deadline = asyncio.get_running_loop().time() + _TIMEOUT_SECONDS
            with closing(await self.connector.to_member(view.leader, deadline=deadline)) as connection:
                log.info("transferring leadership to %s", successor.name)
                await connection.transfer(successor.dqlite_id)
        return Outcome(True, f"{successor.name} is now the leader")

    async def transfer_leadership(self, *, is_urgent: bool = False) -> str | None:
        """Transfer leadership, after letting open transactions finish unless `is_urgent` is set.

        Return the new leader, or None if no voter could keep the leadership. Raises DbAccessorError or OSError.
        """
        identity = self.monitor.identity
        local = self.node.local
        cluster_view = self.monitor.cluster_view()
        if identity is None or local is None or self.departure.stopping:
            return None
        if not quorum.has_quorum(
            cluster_view.members, cluster_view.alive - {identity.dqlite_id, *cluster_view.member_problems}
        ):
            # The others have no quorum without this node, which is usually about to stop.
            return None
        if is_urgent or not cluster_view.leading:
            return await hand_leadership_over(identity, local, cluster_view)
        async with self.drain.drained():
            return await hand_leadership_over(identity, local, self.monitor.cluster_view())

    async def restart_node(self) -> None:
        """Stop the node so that the worker restarts it. Raises NotReady if the worker would not restart it."""
        async with self.action_lock:
            # Do nothing during a stop or a leave: the worker would not start the node again, and a leaving node must
            # run until the leader has removed it.
            if self.departure.stopping or self.departure.leaving:
                return
            view = self.monitor.view(await self.monitor.poll(), self.executor.damage)
            problem = self.monitor.connection_problem()[0] or restart_problem(view)
            if problem:
                raise errors.NotReady(f"the node would not be able to restart: {problem}")
            await self.executor.stop_node()
        self.wake.set()

    async def _hand_over(self, cluster_view: ClusterView, drain_stack: AsyncExitStack) -> None:
        """Hand over leadership, then the vote. The other members can write again as soon as the first step is done."""
        identity = self.monitor.identity
        local = self.node.local
        self.monitor.publish()
        started_at = time.monotonic()
        if cluster_view.leading and identity is not None and local is not None:
            try:
                await hand_leadership_over(identity, local, cluster_view)
            except (errors.DbAccessorError, OSError) as error:
                log.info("leadership could not be handed over: %s", error)  # Normal when all members stop together.
        await drain_stack.aclose()
        result = await self._await_replacement(started_at + self.dialer.timing.handover_seconds)
        log.info("handover: %s", result)
        self.status_record.record_handover(Handover(result, round(time.monotonic() - started_at, 3)))

    async def _await_replacement(self, deadline: float) -> str:
        """Wait until the leader has given this retiring node's vote to another member. Return a Handover's result."""
        while (view := self.monitor.cluster_view()).local_role == "voter":
            if not _can_be_replaced(view):
                return "kept-vote"
            if time.monotonic() >= deadline:
                return "too-late"
            await asyncio.sleep(_PAUSE_SECONDS)
            await self.peers.poll()
            await self.node.poll()
        return "done"


def _can_be_replaced(view: ClusterView) -> bool:
    """Return whether enough healthy members remain to be the voters."""
    answers = (view.running.get(member.dqlite_id) for member in view.members)
    remaining = [answer for answer in answers if answer is not None and not (answer.retiring or answer.ailing)]
    return len(remaining) >= quorum.VOTERS and quorum.has_quorum(view.members, view.alive)


async def request_removal(
    dialer: Dialer, cluster_view: Callable[[], ClusterView], identity: Identity, local: LocalNode, own_drain: Drain
) -> Outcome:
    """Keep asking the leader until this node is removed or no other member is left.

    The node keeps voting until then, so the cluster keeps its quorum. Raises TimeoutError, DbAccessorError or OSError.
    """
    request = MembershipRequest(
        operation="leave", controller_id=identity.controller_id, dqlite_id=identity.dqlite_id, name=identity.name
    )
    max_delay_seconds = 0.0
    async with asyncio.timeout(_LEAVE_SECONDS):
        while True:
            view = cluster_view()
            if view.removed:
                return Outcome(True, "removed; the response to the request was lost")
            if [m.dqlite_id for m in view.members] == [identity.dqlite_id]:
                return Outcome(False, "this is the last member")
            probe = await local.probe(_PAUSE_SECONDS * 3)
            leader = (probe.leader if probe is not None else "") or view.leader
            if leader == identity.name:
                # The next leader may be leaving too, and hand leadership back to this node. After the first attempt,
                # this node therefore keeps leadership for a random time, during which it can remove the other node.
                await asyncio.sleep(random.uniform(0, max_delay_seconds))
                max_delay_seconds = _TIMEOUT_SECONDS
                try:
                    async with own_drain.drained():
                        await hand_leadership_over(identity, local, cluster_view())
                except (errors.DbAccessorError, OSError) as error:
                    log.info("leadership was not handed over: %s", error)  # It may have moved already, so continue.
            elif leader:
                try:
                    outcome = await dialer.membership(leader, request, _LEAVE_SECONDS)
                except DialError as error:
                    outcome = Outcome(False, str(error))
                if outcome.done:
                    return outcome
                log.info("leaving: %s", outcome.reason)
            await asyncio.sleep(_PAUSE_SECONDS)


async def hand_leadership_over(identity: Identity, local: LocalNode, cluster_view: ClusterView) -> str | None:
    """Transfer leadership to a responding voter, and return its name or None. Raises DbAccessorError or OSError.

    Prefer a healthy voter that is not retiring. Ties are broken at random, because two nodes that leave at the same
    time could otherwise hand leadership back and forth forever.
    """
    with closing(await local.connect(1.0)) as connection:
        successors = [
            m for m in await connection.cluster() if m.role is Role.VOTER and m.dqlite_id != identity.dqlite_id
        ]
        successors = [m for m in successors if m.dqlite_id in cluster_view.alive]
        if not successors:
            return None
        healthy_voters = [m for m in successors if m.dqlite_id not in cluster_view.member_problems]
        successor = random.choice(
            [m for m in healthy_voters if not cluster_view.running[m.dqlite_id].retiring]
            or healthy_voters
            or successors
        )
        log.info("transferring leadership to %s", successor.name)
        await connection.transfer(successor.dqlite_id)
        return successor.name
