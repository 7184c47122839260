"""Decides what to do when the data directory is a copy and the other members have no leader. Pure.

A copy may lack the newest writes, so a node running on a copy does not vote: a quorum of such nodes could elect a
leader that lacks committed writes. Nor does it start a new epoch while two members still have their original
directories, because those two could elect a leader in the old epoch. See docs/explanation/epochs.md for the full rule.

`dbaccessor.state.store` detects copies, but not a whole disk that was rolled back to a snapshot.
`dbaccessor.dqlite.raft.log_comparison` handles that case.
"""

from __future__ import annotations

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.member.policy import cluster_identity, witnesses
from dbaccessor.member.policy.actions import PutAside, Reconfigure, Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.modes import Rule
from dbaccessor.problems.catalogue import COPY, Code
from dbaccessor.state.identity import Identity, controller_of


def decide(view: View, conf: ControllerConf, identity: Identity) -> PutAside | Reconfigure | Wait:
    """Put the copy aside if a running peer has all its entries, reconfigure if it has the newest log, or wait."""
    local_end = view.disk.last
    peers_with_log = [p for p in view.peers if p.holds_data and p.epoch == identity.epoch and not p.empty]
    for peer in peers_with_log:
        if peer.running and peer.last >= local_end > NO_ENTRY:
            return PutAside(f"{COPY}; {view.named(peer.controller_id)} has everything that is in the copy")
    others = tuple(name for name in view.members if controller_of(name) != identity.controller_id)
    required_ids = {*map(controller_of, others), *conf.others, *conf.db_unresolved}
    if strangers := view.strangers - required_ids - set(conf.departed):
        return Wait("data", Code.COPY_OLD_CONF(conf, names=view.named(*strangers)))
    if silent_ids := required_ids - {p.controller_id for p in view.peers if p.answers}:
        return Wait("data", Code.COPY_NO_RESPONSE(conf, names=view.named(*silent_ids)))
    if doubt := witnesses.describe_unproven_peers(view, required_ids):
        return cluster_identity.check_foreign_members(view) or Wait("data", Code.COPY_EMPTY_MEMBER(conf, detail=doubt))
    if not local_end.index or not all(p.last.index for p in peers_with_log):
        return Wait("data", Code.COPY_COMPARING(conf))
    originals = [p.controller_id for p in peers_with_log if not p.copied]
    _, newest_id = max([(local_end, identity.controller_id), *((p.last, p.controller_id) for p in peers_with_log)])
    if len(originals) > 1:
        return Wait("data", Code.COPY_ORIGINALS_EXIST(conf, names=view.named(*originals)))
    if newest_id != identity.controller_id:
        return Wait("data", Code.COPY_NOT_NEWEST(conf, name=view.named(newest_id)))
    reported_end = LastEntry(conf.db_last_term, conf.db_last_index)
    if conf.db_epoch == identity.epoch.number and reported_end > local_end:
        return Wait("data", Code.COPY_OUTDATED(conf, end=local_end, recorded=reported_end))
    reason = f"the data directory is a copy or is incomplete, and no member has a newer log ({local_end})"
    # No peer can vouch for the copy of a single member. The original may have grown into a cluster, which must survive.
    return Reconfigure(others, reason, new_id=not others and not conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER))
