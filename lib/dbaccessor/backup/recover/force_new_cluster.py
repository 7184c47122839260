"""Carries out a plan of `recover.comparison`: a copy of the chosen data becomes a one-member cluster in a new epoch."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from dbaccessor import conf, errors, timing
from dbaccessor.backup import amendments, removed_databases
from dbaccessor.backup.recover import comparison
from dbaccessor.backup.recover.comparison import Candidate, Plan
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite import node, node_dir
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.modes import Mode, Rule
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer
from dbaccessor.network.inquiry import Inquiry, ask_briefly
from dbaccessor.network.tls import cert_files, tls_contexts
from dbaccessor.state import directory_lock, disk_changes
from dbaccessor.state.identity import Identity, Known, Tentative, controller_of, new_epoch
from dbaccessor.state.reading import NewerFile
from dbaccessor.state.store import LOST_WRITES, Store


class CannotRecover(RuntimeError):
    """The recovery failed. Nothing was changed, unless the message says that the next start completes the change."""


@dataclass(frozen=True)
class Target:
    """The controller that receives the recovered data. `epoch_number` is the highest known epoch number.

    The new epoch supersedes the members of the cluster whose id is `cluster_id`, or starts a new cluster if that is "".
    With `is_forced`, it supersedes them even if they are serving. `answers` are the other controllers' responses, once
    they have been queried.
    """

    store: Store
    controller_id: str
    cluster_uuid: str
    epoch_number: int = 0
    cluster_id: str = ""
    is_forced: bool = False
    answers: tuple[Answer, ...] = ()


@contextlib.contextmanager
def owning(directories: Sequence[Path]) -> Iterator[None]:
    """Lock these state directories, and complete or undo interrupted changes there. Raises CannotRecover."""
    with contextlib.ExitStack() as stack:
        for directory in dict.fromkeys(path.resolve() for path in directories):
            try:
                stack.enter_context(directory_lock.sole_owner(directory))
            except directory_lock.Owned as error:
                raise CannotRecover(f"{error}: stop it first") from error
            try:
                disk_changes.finish(Store(directory))
            except NewerFile:
                continue  # `comparison.inspect` will report the file from a newer version as this directory's problem.
            except (errors.DbAccessorError, OSError, RuntimeError) as error:
                raise CannotRecover(f"an interrupted change in {directory} cannot be completed: {error}") from error
        yield


def target(into: Path, chosen: Identity | None, *, cluster_uuid: str | None = None) -> Target:
    """Determine the controller and cluster that `into` will hold data for. Raises CannotRecover if this is unclear.

    The controller's id comes from controller.conf, or else from the identity in `into`, or else from `chosen`, the
    identity of the data. The cluster is `cluster_uuid`, or else that of `chosen`, or else that in controller.conf.
    """
    store = Store(into)
    configuration = configuration_of(into)
    try:
        stored = store.identity()
        # Read these files only to fail early: the recovery needs some of them after its point of no return.
        store.recorded_members()
        store.journal()
        store.require_replaceable_data()
    except (NewerFile, errors.Refused) as error:
        raise CannotRecover(str(error)) from error
    configured_uuid = configuration.cluster_uuid if configuration is not None else ""
    target_uuid = cluster_uuid or (chosen.cluster_uuid if chosen is not None else "") or configured_uuid
    if configured_uuid and configured_uuid != target_uuid:
        raise CannotRecover(
            f"the configuration in {into} is for cluster {configured_uuid}, but the data belongs to {target_uuid}"
        )
    controller_id = next((c.controller_id for c in (configuration, stored, chosen) if c is not None), "")
    if not controller_id or not target_uuid:
        raise CannotRecover(f"{into} has no controller.conf, and the data does not identify its member and cluster")
    local = stored if stored is not None and stored.cluster_uuid == target_uuid else None
    # The directory's cluster id may be a successor of the data's id, in which case the other members have it too.
    source = local if chosen is None or (local is not None and local.epoch.has_new_id) else chosen
    cluster_id = "" if source is None else source.epoch.cluster_id
    return Target(store, controller_id, target_uuid, disk_changes.highest_epoch(into), cluster_id)


def recovery_target(into: Path, chosen: Identity | None) -> Target:
    """Return the target of a recovery. Raises CannotRecover.

    The charm chooses the name of its cluster, so data from another cluster is given that name.
    """
    configuration = configuration_of(into)
    if configuration is None or chosen is None or configuration.cluster_uuid in ("", chosen.cluster_uuid):
        return target(into, chosen)
    if configuration.mode is Mode.CHARM:
        return target(into, None)
    raise CannotRecover(
        f"the configuration in {into} is for cluster {configuration.cluster_uuid}, but the data belongs to"
        f" {chosen.cluster_uuid}: recover into an empty directory, and start its member with that cluster name"
    )


def is_foreign(candidate: Candidate, where: Target) -> bool:
    """Return whether the candidate is known to hold the data of a cluster with another name than the target's."""
    return candidate.identity is not None and candidate.identity.cluster_uuid != where.cluster_uuid


def configuration_of(into: Path) -> ControllerConf | None:
    reader = conf.ConfReader(into / conf.FILE_NAME)
    reader.read()
    if reader.conf is None and reader.problem is not None and (into / conf.FILE_NAME).exists():
        raise CannotRecover(reader.problem)
    return reader.conf


def has_rule(into: Path, rule: Rule) -> bool:
    """Return whether the rule applies to a state directory. Without controller.conf, it is not managed by the charm."""
    configuration = configuration_of(into) or ControllerConf(controller_id="", generation=0)
    return configuration.has_rule(rule)


def execute(plan: Plan, where: Target, statements: Sequence[amendments.Statement] = ()) -> Identity:
    """Recover the chosen data into the target, which the caller has locked (`owning`). Returns the new identity.

    The `statements` run on the copy of the data, before it replaces the target's. Another cluster's data is paused.
    """
    chosen = plan.chosen
    assert chosen is not None and not plan.refusal
    if is_foreign(chosen, where) and removed_databases.has_api_users(chosen.data_dir):
        statements = (*statements, amendments.PAUSE)

    def build(staging: Path, identity: Identity) -> tuple[Known, ...]:
        node_dir.copy_data(chosen.data_dir, staging)
        if chosen.log.damage:
            disk_log.cut(staging, chosen.members.closed)
        node.recover(staging, identity.dqlite_id, identity.name)
        if statements:
            amendments.run_on_node(statements, staging, identity)
        related = comparison.of_one_cluster(plan.candidates, chosen.identity)
        # The members of another cluster never learn of this epoch, and their ids may belong to other machines here.
        members = comparison.members_known(c for c in related if not is_foreign(c, where))
        return tuple(k for k in members if k.controller_id != where.controller_id)

    used_numbers = [disk_changes.highest_epoch(c.state_dir) for c in plan.candidates if c.state_dir is not None]
    number = max([plan.epoch_number, *(n + 1 for n in used_numbers)])
    failure = f"{chosen.path} cannot be recovered"
    origin = chosen.identity.cluster_uuid if chosen.identity is not None else ""
    recovered = begin_anew(where, "recover", number, build, failure, origin, chosen.log.index)
    # After a recovery into another directory, the cluster that lost these writes still lacks them.
    if chosen.data_dir.resolve().is_relative_to(where.store.state_dir.resolve()):
        with contextlib.suppress(OSError):  # There is usually no marker.
            (chosen.data_dir / LOST_WRITES).unlink()
    return recovered


def begin_anew(
    where: Target,
    operation: str,
    number: int,
    build: Callable[[Path, Identity], tuple[Known, ...]],
    failure: str,
    origin: str,
    log_ended_at: int = 0,
    backup: str = "",
) -> Identity:
    """Replace the target's data with what `build` writes, making it the only member in epoch `number` or later.

    `origin` is the UUID of the cluster that the data comes from, or "" if it is unknown. Returns the new identity,
    which is also passed to `build`. See `disk_changes.replace_data`. Raises CannotRecover.
    """
    identity = Identity(
        cluster_uuid=where.cluster_uuid,
        controller_id=where.controller_id,
        dqlite_id=node.new_id(),
        epoch=new_epoch(max(number, where.epoch_number + 1), where.cluster_id),
        state="member",
        log_ended_at=log_ended_at,
        tentative=_tentative(where, backup) if has_rule(where.store.state_dir, Rule.TENTATIVE_RESTORE) else None,
        backup=backup,
        adopted=origin != where.cluster_uuid,
    )
    removed_ids = _find_removed_ids(where.store)

    def build_data(staging: Path) -> tuple[Known, ...]:
        return tuple(member for member in build(staging, identity) if member.controller_id not in removed_ids)

    try:
        return disk_changes.replace_data(where.store, operation, identity, build_data)
    except (errors.DbAccessorError, OSError, sqlite3.Error) as error:
        current = where.store.identity()
        if current is not None and current.epoch == identity.epoch:
            raise CannotRecover(
                f"stopped partway ({error}): the change will be completed when this member next starts"
            ) from error
        raise CannotRecover(f"{failure}, and nothing was changed: {error}") from error


def _find_removed_ids(store: Store) -> set[str]:
    """Return the departed units that this member has seen a leader remove. Old data may still list them as members."""
    configuration = configuration_of(store.state_dir)
    if configuration is None or configuration.mode is not Mode.CHARM:
        return set()
    members = store.recorded_members()
    known_ids = {member.controller_id for member in members.known}
    if configuration.controller_id not in known_ids:
        return set()
    # A node that was cut off never saw later members join, but may have their addresses or a newer list of voters.
    return set(configuration.departed) - {*known_ids, *members.addresses, *configuration.db_voters}


def _tentative(where: Target, backup: str) -> Tentative:
    previous = where.store.identity()
    if where.is_forced or not backup or previous is None or previous.tentative is None or previous.backup != backup:
        return Tentative(is_forced=where.is_forced)
    return Tentative(first_number=previous.tentative.first_number or previous.epoch.number)


def outcome_in(state_dir: Path) -> Callable[[], str]:
    """Return a function that describes whether `begin_anew` has replaced this directory's data since this call."""
    highest = disk_changes.highest_epoch(state_dir)

    def outcome() -> str:
        with contextlib.suppress(NewerFile, OSError):
            if (identity := Store(state_dir).identity()) is not None and identity.epoch.number > highest:
                return f"the data in {state_dir} was replaced, in epoch {identity.epoch}; the old data is in aside/"
        return "nothing was changed"

    return outcome


def supersede(others: Sequence[Candidate], winner: Identity) -> None:
    """Mark the other state directories as superseded by the new epoch, so that no node starts on their old data.

    Write errors are ignored, because such a controller will learn of the new epoch from the cluster.

    A marked member propagates the epoch, so nothing is marked while the remaining members could still cause the epoch
    to be withdrawn.
    """
    if winner.tentative is not None and not winner.tentative.is_forced and _may_leave_quorum(others, winner):
        return
    for other in others:
        identity = other.identity
        if other.state_dir is not None and identity is not None and identity.cluster_uuid == winner.cluster_uuid:
            with contextlib.suppress(OSError):
                Store(other.state_dir).save_identity(msgspec.structs.replace(identity, superseded=winner.epoch))


def _may_leave_quorum(others: Sequence[Candidate], winner: Identity) -> bool:
    """Return whether at least two members are outside these directories. Any role counts, as roles may have changed."""
    covered_ids = {c.identity.controller_id for c in others if c.state_dir is not None and c.identity is not None}
    member_ids = {k.controller_id for c in others for k in c.members.known if not k.dropped}
    return len(member_ids - covered_ids - {winner.controller_id}) > 1


def ask_other_controllers(
    where: Target,
    inquiry: Inquiry,
    candidates: Sequence[Candidate] = (),
    *,
    chosen: Candidate | None = None,
    force: bool,
) -> Target:
    """Query the other controllers' epochs, and return the target updated with the highest known epoch number.

    Raises CannotRecover if any of them follows a leader, has a newer log than `chosen`, or cannot be queried but does
    not count as absent either (`dbaccessor.network.inquiry`), or if `chosen` is from another cluster. `force` skips
    these checks.
    """
    if chosen is not None and chosen.identity is not None and is_foreign(chosen, where) and not force:
        raise CannotRecover(
            f"the data in {chosen.path} belongs to cluster {chosen.identity.cluster_uuid}: to replace all data of"
            f" cluster {where.cluster_uuid} with it, switch off the old cluster's machines and add --force"
        )
    candidates = [candidate for candidate in candidates if not is_foreign(candidate, where)]
    where = dataclasses.replace(where, is_forced=force)
    configuration = configuration_of(where.store.state_dir)
    addresses = dict(where.store.recorded_members().addresses)
    for candidate in candidates:
        addresses |= candidate.members.addresses
    addresses |= {k.controller_id: k.address for k in comparison.members_known(candidates) if k.address}
    settings = configuration or ControllerConf(controller_id="", generation=0)
    addresses.update(settings.others)
    local_address = settings.local_address
    peers = {i: a for i, a in addresses.items() if i != where.controller_id and a and a != local_address}
    keyring = None
    certificates = where.store.state_dir / cert_files.DIRECTORY
    if certificates.is_dir() if configuration is None else configuration.tls != "off":
        keyring = tls_contexts.Keyring(certificates, where.controller_id)
        if peers and (problem := keyring.problem()) is not None:
            if force:
                return where
            raise CannotRecover(
                f"cannot ask the other members whether they have a leader: {problem}; --force skips this check"
            )
    book = dial.AddressBook(port=settings.dqlite_port)
    dialer = dial.Dialer(dial.Caller(), book, timing.for_latency(settings.network_latency_ms), keyring=keyring)
    findings = asyncio.run(ask_briefly(dialer, peers) if force else inquiry.ask_until_settled(dialer, peers))
    responses = (answer for _, answer in findings.answers if answer.cluster_uuid == where.cluster_uuid)
    answers = {answer.controller_id: answer for answer in sorted(responses, key=lambda answer: answer.controller_id)}
    leaders = {i: controller_of(answer.leader) for i, answer in answers.items() if answer.leader}
    if leaders and not force:
        descriptions = (f"member {i} is in contact with the leader, member {leader}" for i, leader in leaders.items())
        raise CannotRecover(
            f"{'; '.join(descriptions)}: that cluster is still running and would lose its data; start this member"
            " so that it rejoins, stop the others first, or add --force"
        )
    configured_peers = peers if configuration is None else configuration.others
    # The charm renews certificates automatically, so a unit with an outdated one must not block a recovery.
    if doubt := findings.doubt(configured_peers if settings.has_rule(Rule.REFUSAL_BLOCKS_RECOVERY) else ()):
        raise CannotRecover(f"{doubt}: fix that and try again, or add --force if that member is shut down")
    if chosen is not None and not force:
        _refuse_newer(chosen, answers)
    numbers = [e.number for a in answers.values() for e in (a.epoch, a.superseded, a.tentative_epoch) if e is not None]
    return dataclasses.replace(where, epoch_number=max([where.epoch_number, *numbers]), answers=tuple(answers.values()))


def member_loss(chosen: Candidate, answer: Answer) -> str | None:
    """Describe what the responding controller discards if `chosen` starts a new epoch, or None if no loss is known."""
    if not answer.holds_data or answer.epoch is None or answer.superseded is not None:
        return None
    if chosen.identity is None or answer.epoch != chosen.identity.epoch:
        return f"all writes from epoch {answer.epoch} that are missing from the chosen data"
    if answer.leader:
        return f"all writes after index {chosen.log.index}: its cluster is still serving"
    if disk_log.LastEntry(answer.last_term, answer.last_index) > chosen.reach:
        return f"its newer log, which ends at index {answer.last_index}"
    return None


def _refuse_newer(chosen: Candidate, answers: Mapping[str, Answer]) -> None:
    """Raise CannotRecover if a controller in the same epoch reports a newer log than the chosen one."""
    epoch = None if chosen.identity is None else chosen.identity.epoch
    for controller_id, answer in answers.items():
        last = disk_log.LastEntry(answer.last_term, answer.last_index)
        if answer.epoch == epoch and answer.superseded is None and last > chosen.reach:
            raise CannotRecover(
                f"member {controller_id} has a newer log: it ends at {last}, while the log in {chosen.path} ends at"
                f" {chosen.reach}: recover on that member, or add --force"
            )
