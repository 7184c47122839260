"""Decides what to do when the data directory is a copy and the other members have no leader. Pure.

A copy may lack the newest writes, so a node running on a copy does not vote: a quorum of such nodes could elect a
leader that lacks committed writes. Nor does it start a new epoch while two members still have their original
directories, because those two could elect a leader in the old epoch. See docs/explanation/epochs.md for the full rule.

`dbaccessor.state.store` detects copies, but not a whole disk that was rolled back to a snapshot.
`dbaccessor.dqlite.raft.log_comparison` handles that case.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.raft.disk_log import NO_ENTRY, LastEntry
from dbaccessor.member.policy import cluster_identity, remedies, witnesses
from dbaccessor.member.policy.actions import PutAside, Reconfigure, Wait
from dbaccessor.member.policy.situation import View
from dbaccessor.modes import Rule
from dbaccessor.state.identity import Identity, controller_of

COPY: Final = "the data directory is a copy or is incomplete, and may lack the newest writes"


def decide(view: View, conf: ControllerConf, identity: Identity) -> PutAside | Reconfigure | Wait:
    """Put the copy aside if a running peer has all its entries, reconfigure if it has the newest log, or wait."""
    local_end = view.disk.last
    recover = remedies.for_mode(conf).recover
    peers_with_log = [p for p in view.peers if p.holds_data and p.epoch == identity.epoch and not p.empty]
    for peer in peers_with_log:
        if peer.running and peer.last >= local_end > NO_ENTRY:
            return PutAside(f"{COPY}; {view.named(peer.controller_id)} has everything that is in the copy")
    others = tuple(name for name in view.members if controller_of(name) != identity.controller_id)
    required_ids = {*map(controller_of, others), *conf.others, *conf.db_unresolved}
    if strangers := view.strangers - required_ids - set(conf.departed):
        reason = f"{COPY}; the configuration may also be outdated, because it does not list {view.named(*strangers)}"
        return Wait("data", reason, remedies.for_mode(conf).newer_conf)
    if silent_ids := required_ids - {p.controller_id for p in view.peers if p.answers}:
        remedy = f"start {view.named(*silent_ids)}; if that is not possible, use {recover}"
        return Wait("data", f"{COPY}; no response from {view.named(*silent_ids)}", remedy)
    if doubt := witnesses.describe_unproven_peers(view, required_ids):
        remedy = f"mount its disk or put its data back, then restart it; if that is not possible, use {recover}"
        return cluster_identity.check_foreign_members(view) or Wait("data", f"{COPY}; {doubt}", remedy)
    if not local_end.index or not all(p.last.index for p in peers_with_log):
        remedy = f"if this persists, use {recover}"
        return Wait("data", f"{COPY}; the members are determining which of them has the newest log", remedy)
    originals = [p.controller_id for p in peers_with_log if not p.copied]
    _, newest_id = max([(local_end, identity.controller_id), *((p.last, p.controller_id) for p in peers_with_log)])
    see_status = f"see {remedies.for_mode(conf).status} there"
    if len(originals) > 1:
        reason = f"{COPY}; {view.named(*originals)} have their original directories, but no leader"
        return Wait("data", reason, see_status)
    if newest_id != identity.controller_id:
        return Wait("data", f"{COPY}; {view.named(newest_id)} must start first", see_status)
    reported_end = LastEntry(conf.db_last_term, conf.db_last_index)
    if conf.db_epoch == identity.epoch.number and reported_end > local_end:
        reason = f"{COPY}; the newest log ends at {local_end}, but the charm has recorded {reported_end}"
        return Wait("data", reason, f"find a newer copy; if there is none, use {recover}")
    reason = f"the data directory is a copy or is incomplete, and no member has a newer log ({local_end})"
    # No peer can vouch for the copy of a single member. The original may have grown into a cluster, which must survive.
    return Reconfigure(others, reason, new_id=not others and not conf.has_rule(Rule.NAME_IDENTIFIES_CLUSTER))
