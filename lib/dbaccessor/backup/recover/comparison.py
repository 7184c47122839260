"""Chooses the directory with the newest data for `hactl recover`, among the directories of stopped controllers.

Directories are compared by epoch number, then raft term, then log index. Terms from different epochs are not
comparable, because each epoch restarts at term 1. Two epochs with the same number but different tags are clusters that
have diverged. There is no rule for which one to keep, so an operator has to decide.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from dbaccessor.dqlite import node_dir
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.state.identity import Epoch, Identity, Known, Members, controller_of, merge_known
from dbaccessor.state.reading import MARKER, NewerFile
from dbaccessor.state.store import SUMS, Store
from dbaccessor.support import natural_order
from dbaccessor.support.majority import quorum


class Undecided(ValueError):
    """No directory can be chosen yet. The message says why, and what to do."""


@dataclass(frozen=True)
class Candidate:
    """The result of inspecting one directory. `problem` is why the directory is unusable, or "" if it is usable.

    `state_dir` is None if `path` is a bare data directory, such as a copy or a subdirectory of aside/.
    """

    path: Path
    data_dir: Path
    state_dir: Path | None = None
    identity: Identity | None = None
    log: disk_log.Log = field(default_factory=disk_log.Log)
    members: Members = field(default_factory=Members)
    problem: str = ""
    notes: tuple[str, ...] = ()

    @property
    def reach(self) -> disk_log.LastEntry:
        return disk_log.LastEntry(self.log.term, self.log.index)

    @property
    def epochs(self) -> tuple[Epoch, ...]:
        """Return every epoch that this directory mentions."""
        identity = self.identity
        return () if identity is None else tuple(e for e in (identity.epoch, identity.superseded) if e is not None)

    @property
    def withdrawal(self) -> str | None:
        """Return why this directory's epoch was withdrawn, None if it was not. Such an epoch has superseded nothing."""
        tentative = None if self.identity is None else self.identity.tentative
        if tentative is None or not tentative.objection:
            return None
        return f"the restored data in {self.path} was never used, because {tentative.objection}"

    @property
    def has_entries(self) -> bool:
        return self.log.index > 0


@dataclass(frozen=True)
class Loss:
    """The data in one directory that a recovery would lose."""

    path: Path
    sentence: str
    entries: int = 0


@dataclass(frozen=True)
class Plan:
    """What a recovery would do.

    `chosen` becomes the only member, in epoch `epoch_number`. If no directory can be chosen, `refusal` says why.

    `absent` are the members whose directories were not given: their data may be newer. `needs_force` is true if another
    controller has a leader or newer data. The last warning then names that controller. `member_losses` pairs the id of
    each running controller with what it will discard when it learns of the new epoch.
    """

    candidates: tuple[Candidate, ...]
    chosen: Candidate | None = None
    refusal: str = ""
    epoch_number: int = 0
    losses: tuple[Loss, ...] = ()
    absent: tuple[Known, ...] = ()
    warnings: tuple[str, ...] = ()
    needs_force: bool = False
    member_losses: tuple[tuple[str, str], ...] = ()


def inspect(path: Path) -> Candidate:
    """Read a state directory or a bare data directory. Read errors are reported in `Candidate.problem`, not raised."""
    try:
        return _inspect(path)
    except OSError as error:
        return Candidate(path, path, problem=f"it cannot be read: {error.strerror or error}")


def _inspect(path: Path) -> Candidate:
    is_bare = node_dir.has_data(path) or (path / MARKER).is_file()
    store = Store(path)
    data_dir = path if is_bare else store.data_dir
    if not path.is_dir():
        return Candidate(path, data_dir, problem="it is not a directory")
    problem = ""
    notes = []
    identity = None
    journal = None
    members = Members()
    try:
        # A directory under aside/ has a copy of identity.json, but no members.json and no journal.json.
        # Use a single assignment, so that all three files are ignored if any of them is from a newer version.
        identity, journal, members = store.identity(), store.journal(), store.members()
    except NewerFile as error:
        problem = str(error)
    if journal is not None:
        notes.append(f"a {journal.operation} was interrupted here; this command first completes or undoes it")
    log = disk_log.read(data_dir, members.closed)
    if log.index and (metadata_damage := disk_log.metadata_damage(data_dir)):
        log = dataclasses.replace(log, damage="; ".join(filter(None, (log.damage, metadata_damage))))
    # Verify checksums only in a bare data directory, such as one under aside/. Live data may have a stale SHA256SUMS.
    mismatch = _find_checksum_mismatch(data_dir) if is_bare else ""
    if mismatch and not log.damage:
        log = dataclasses.replace(log, damage=mismatch, complete=False)
    if not problem and not log.index and not log.damage:
        problem = "it contains no log entries" if node_dir.has_data(data_dir) else "it contains no data"
    if identity is not None and identity.state == "left":
        notes.append("its member left the cluster permanently, so any later writes may be missing")
    return Candidate(path, data_dir, None if is_bare else path, identity, log, members, problem, tuple(notes))


def _find_checksum_mismatch(data_dir: Path) -> str | None:
    """Describe the first file that has changed since this directory was put aside, or return None if none has."""
    try:
        recorded = node_dir.parse_sums((data_dir / SUMS).read_bytes())
    except FileNotFoundError:
        return None
    actual = node_dir.sums(data_dir)
    mismatched = sorted(n for n in recorded if actual.get(n) != recorded[n])
    return f"{mismatched[0]} has changed since it was put aside" if mismatched else None


def compare(candidates: Sequence[Candidate], use: Path | None = None, *, salvage: bool = False) -> Plan:
    """Return a plan to continue with the newest directory, or with the one that `use` names. Pure.

    The plan also says what is lost. With `salvage`, a damaged log may be used up to the damage.
    """
    candidates = tuple(candidates)
    numbers = [e.number for c in candidates for e in c.epochs]
    plan = Plan(candidates, epoch_number=max(numbers, default=0) + 1)
    try:
        if use is not None and use not in [c.path for c in candidates]:
            raise Undecided(f"--use {use} does not match any of the given directories")
        chosen = _choose_newest(candidates) if use is None else next(c for c in candidates if c.path == use)
        _check_usable(chosen, salvage)
    except Undecided as reason:
        return dataclasses.replace(plan, refusal=str(reason))
    available = {c.identity.name for c in candidates if c.identity is not None and not c.problem}
    return dataclasses.replace(
        plan,
        chosen=chosen,
        losses=tuple(loss for c in candidates if (loss := _loss(chosen, c)) is not None),
        absent=tuple(k for k in members_known(candidates) if k.name not in available),
        warnings=tuple(_warnings(chosen, candidates)),
    )


def replacing(plan: Plan, target: Candidate) -> Plan:
    """Add what `target` loses to the plan. Its data is replaced even if it is not among the candidates. Pure."""
    chosen = plan.chosen
    assert chosen is not None
    if target is chosen or any(loss.path == target.path for loss in plan.losses):
        return plan
    loss = _loss(chosen, target)
    theirs = target.identity
    if loss is None and target.has_entries and theirs and chosen.identity and theirs.epoch != chosen.identity.epoch:
        loss = Loss(target.path, f"any writes that only this member received in epoch {theirs.epoch}")
    covered_names = {k.name for k in plan.absent} | {c.identity.name for c in (*plan.candidates, target) if c.identity}
    return dataclasses.replace(
        plan,
        losses=plan.losses if loss is None else (*plan.losses, loss),
        absent=(*plan.absent, *(k for k in members_known([target]) if k.name not in covered_names)),
    )


def _check_usable(chosen: Candidate, salvage: bool) -> None:
    if chosen.problem:
        raise Undecided(f"{chosen.path}: {chosen.problem}")
    damaged = f"{chosen.path} is damaged: {chosen.log.damage}"
    if chosen.log.damage and not chosen.has_entries:
        # Refuse even with `salvage`, because the cluster would begin with an empty database.
        raise Undecided(
            f"{damaged}; no log entries can be read: specify another member's directory, or restore a backup"
        )
    if not chosen.log.complete and not salvage:
        raise Undecided(
            f"{damaged}; its log can be read up to index {chosen.log.index}: specify another member's directory, or"
            " add --salvage to continue from that index"
        )


def _choose_newest(candidates: tuple[Candidate, ...]) -> Candidate:
    """Return the newest directory. Raises Undecided if an operator has to choose."""
    usable = [c for c in candidates if not c.problem]
    if not usable:
        raise Undecided(
            "none of these directories contains usable data: specify another member's directory or one under aside/,"
            " or restore a backup"
        )
    identified = [(c, c.identity) for c in usable if c.identity is not None]
    if unidentified := [c for c in usable if c.identity is None]:
        if len(candidates) == 1:
            return unidentified[0]
        raise Undecided(
            f"{unidentified[0].path} has data but no identity.json, so its epoch is unknown: choose the directory to"
            " keep with --use"
        )
    clusters = sorted({identity.cluster_uuid for _, identity in identified})
    if len(clusters) > 1:
        raise Undecided(
            f"these directories belong to different clusters ({', '.join(clusters)}): choose the one to keep with --use"
        )
    if not all(may_be_one_cluster(one, other) for _, one in identified for _, other in identified):
        ids = ", ".join(sorted({identity.epoch.cluster_id for _, identity in identified}))
        raise Undecided(
            f"these directories belong to different clusters with the same name ({ids}): choose the one to keep with"
            " --use"
        )
    latest = max((e for c in usable for e in c.epochs), key=lambda e: e.number)
    tags = sorted({e.tag for c in usable for e in c.epochs if e.number == latest.number})
    in_latest_epoch = [c for c, identity in identified if identity.epoch.number == latest.number]
    if not in_latest_epoch:
        raise Undecided(
            f"epoch {latest} exists, but none of these directories belongs to it: add a directory from that epoch, or"
            " choose one of these with --use"
        )
    if len(tags) > 1:
        raise Undecided(
            f"epoch number {latest.number} was started {len(tags)} times, with the tags {', '.join(tags)}: these are"
            " now separate clusters, so choose the directory to keep with --use"
        )
    newest = max(in_latest_epoch, key=lambda c: (c.reach, not c.log.damage))
    if newest.withdrawal and any(latest not in c.epochs for c in usable):
        raise Undecided(f"{newest.withdrawal}: choose the directory to keep with --use")
    return newest


def may_be_one_cluster(one: Identity, other: Identity) -> bool:
    """Return whether both have the same cluster name and id, allowing for old versions that changed the id."""
    earlier, later = sorted((one.epoch, other.epoch), key=lambda epoch: epoch.number)
    return one.cluster_uuid == other.cluster_uuid and (earlier.cluster_id == later.cluster_id or later.has_new_id)


def of_one_cluster(candidates: Iterable[Candidate], identity: Identity | None) -> list[Candidate]:
    """Return the candidates, except those known to belong to a different cluster from `identity`."""
    return [c for c in candidates if identity is None or c.identity is None or may_be_one_cluster(identity, c.identity)]


def _loss(chosen: Candidate, other: Candidate) -> Loss | None:
    """Describe the data in `other` that `chosen` lacks, or return None if `chosen` definitely has all of it."""
    ours = chosen.identity
    theirs = other.identity
    if other is chosen:
        if chosen.log.complete:
            return None
        return Loss(other.path, f"all entries after index {chosen.log.index}: {chosen.log.damage}")
    if not other.has_entries:
        return Loss(other.path, f"any entries that it contained: {other.log.damage}") if other.log.damage else None
    if theirs is None or ours is None:
        return Loss(other.path, "its data cannot be compared because its epoch is unknown")
    if (theirs.cluster_uuid, theirs.epoch) != (ours.cluster_uuid, ours.epoch):
        if may_be_one_cluster(theirs, ours) and theirs.epoch.number < ours.epoch.number and not chosen.withdrawal:
            return None  # `other` is of an earlier epoch. Any loss was reported when that epoch was superseded.
        return Loss(other.path, f"everything written to it in epoch {theirs.epoch} of cluster {theirs.cluster_uuid}")
    surplus = other.log.index - chosen.log.index
    if other.reach > chosen.reach:
        description = (
            f"{surplus} entries, {chosen.log.index + 1} to {other.log.index}" if surplus > 0 else "its last entries"
        )
        return Loss(other.path, f"{description}, and possibly earlier ones: its log is newer", max(surplus, 0))
    if surplus > 0:
        return Loss(
            other.path,
            f"{surplus} entries after index {chosen.log.index}, from an older term: they were never acknowledged,"
            " unless a disk was rolled back to an earlier state",
            surplus,
        )
    if not other.log.complete:
        return Loss(other.path, f"any entries after its index {other.log.index}: {other.log.damage}")
    return None


def members_known(candidates: Iterable[Candidate]) -> tuple[Known, ...]:
    """Return every member that is recorded in any of these directories, sorted by raft name."""
    merged: tuple[Known, ...] = ()
    for candidate in candidates:
        identity = candidate.identity
        members = candidate.members
        if identity is not None and not any(k.name == identity.name for k in merged):
            merged = merge_known(merged, [Known(identity.controller_id, identity.name)])
        for member in (k for k in members.known if not k.dropped):
            address = member.address or members.addresses.get(member.controller_id, "")
            merged = merge_known(merged, [msgspec.structs.replace(member, address=address)])
    return merged


def _warnings(chosen: Candidate, candidates: tuple[Candidate, ...]) -> Iterable[str]:
    identity = chosen.identity
    if identity is None:
        yield "the identity of the chosen data is unknown, so its epoch could not be compared"
        return
    if chosen.withdrawal:
        yield f"{chosen.withdrawal}: the other members may have newer writes"
    higher = [e for c in candidates for e in c.epochs if e.number > identity.epoch.number]
    for epoch in sorted({(e.number, e.tag) for e in higher}):
        yield (
            f"epoch {epoch[0]} ({epoch[1]}) exists: its members will put their data aside when they reach this member,"
            " and their writes in that epoch will be lost"
        )
    voters = {k.name for k in members_known([chosen]) if k.role == "voter"}
    available = {c.identity.name for c in candidates if c.identity is not None and not c.problem and c.log.complete}
    missing = natural_order.sort(map(controller_of, voters - available))
    if missing and len(voters & available) < quorum(len(voters)):
        yield (
            f"complete data was found for only {len(voters & available)} of {len(voters)} voters, which is not a"
            f" majority: some acknowledged writes may exist only on member {', '.join(missing)}"
        )
    if chosen.members.known and identity.name not in voters:
        role = next((k.role for k in chosen.members.known if k.name == identity.name), "") or "member of unknown role"
        yield (
            f"{identity.name} was a {role}, not a voter, in the last member list that it received: its log may be out"
            " of date"
        )
