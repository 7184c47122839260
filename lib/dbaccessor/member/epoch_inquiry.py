"""Polls the other members at the first start on restored data, and passes the responses to `policy.tentative_epoch`."""

from __future__ import annotations

import asyncio

from dbaccessor import errors
from dbaccessor.conf import ControllerConf
from dbaccessor.member.policy import tentative_epoch
from dbaccessor.member.policy.cluster_identity import ClusterIdentity
from dbaccessor.member.policy.tentative_epoch import RespondingMember, Verdict
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.waits import Departure
from dbaccessor.modes import Rule
from dbaccessor.network import inquiry
from dbaccessor.network.dial import Dialer
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Identity

_STOP_CHECK_SECONDS = 0.1


async def ask(
    *, advertisement: Advertisement, dialer: Dialer, conf: ControllerConf, identity: Identity, departure: Departure
) -> Verdict:
    """Return the verdict on the tentative epoch. Raises NotReady as soon as this member is asked to stop."""
    if not conf.has_rule(Rule.TENTATIVE_RESTORE):
        return tentative_epoch.Announce("under the charm, restored data replaces the other units' data")
    advertisement.use_latency(conf.network_latency_ms)
    is_forced = identity.tentative is not None and identity.tentative.is_forced
    ask_all = inquiry.ask_briefly if is_forced else inquiry.Inquiry().ask_across_failover
    task = asyncio.create_task(ask_all(dialer, dialer.others()))
    try:
        while not task.done():
            await asyncio.wait({task}, timeout=_STOP_CHECK_SECONDS)
            if departure.stopping:
                raise errors.NotReady("this member was asked to stop")
    finally:
        task.cancel()
        await asyncio.wait({task})
    findings = task.result()
    others = [
        other
        for member, answer in findings.answers
        if (other := _to_other(answer, advertisement.cluster, dialer)) is not None
        and (member in conf.others or not other.is_foreign)
    ]
    return tentative_epoch.judge(identity, others, findings.doubt(conf.others))


def _to_other(answer: Answer, cluster: ClusterIdentity, dialer: Dialer) -> RespondingMember | None:
    """Convert a response. Return None if it is this member's own, or shows no data from a cluster with this name."""
    epoch = answer.tentative_epoch or answer.epoch
    if epoch is None or answer.cluster_uuid != cluster.name or answer.process == dialer.process:
        return None
    is_included = cluster.includes(answer.cluster_uuid, epoch, answer.name, answer.dropped)
    return RespondingMember(
        answer.controller_id,
        epoch,
        is_tentative=answer.tentative_epoch is not None,
        is_foreign=not is_included and answer.name not in dialer.dropped,
        has_leader=bool(answer.leader),
        backup=answer.backup,
    )
