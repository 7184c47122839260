"""Describes the loss of all data, after which the charm has started an empty cluster. Pure.

The charm puts the date of the loss in controller.conf. It removes the date when a unit has restored or recovered
another cluster's data, or when the operator accepts the loss.
"""

from __future__ import annotations

import msgspec

from dbaccessor.problems.catalogue import Code
from dbaccessor.status import Cluster


def add_to(cluster: Cluster, lost_on: str, application: str) -> Cluster:
    """Return the cluster's status with the loss as its first problem.

    The remedy for any other problem comes first, because a restore would not solve that problem.
    """
    loss = Code.DATA_LOST(date=lost_on, app=application)
    is_healthy = cluster.health == "healthy"
    return msgspec.structs.replace(
        cluster,
        data_lost_on=lost_on,
        health="degraded" if is_healthy else cluster.health,
        problem="; ".join(filter(None, (loss.text, cluster.problem))),
        advice="; ".join(filter(None, ("" if is_healthy else cluster.advice, loss.remedy))),
        problems=[loss] if is_healthy else [loss, *cluster.problems],
    )
