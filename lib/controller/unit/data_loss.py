"""Describes the loss of all data, after which the charm has started an empty cluster. Pure.

The charm puts the date of the loss in controller.conf. It removes the date when a unit has restored or recovered
another cluster's data, or when the operator accepts the loss.
"""

from __future__ import annotations

import msgspec

from dbaccessor.status import Cluster


def problem(lost_on: str) -> str:
    return f"data lost: new, empty cluster since {lost_on}"


def accept_command(application: str) -> str:
    return f"juju run {application}/leader accept-data-loss"


def add_to(cluster: Cluster, lost_on: str, application: str) -> Cluster:
    """Return the cluster's status with the loss as its first problem.

    The remedy for any other problem comes first, because a restore would not solve that problem.
    """
    run = f"juju run {application}/leader"
    remedies = (
        "" if cluster.health == "healthy" else cluster.advice,
        f"to restore a backup: {run} restore-backup new-cluster=true file=FILE",
        f"to recover an old unit's state directory: {run} recover-cluster force=true from=DIR",
        f"to continue without the data: {accept_command(application)}",
    )
    return msgspec.structs.replace(
        cluster,
        data_lost_on=lost_on,
        health="degraded" if cluster.health == "healthy" else cluster.health,
        problem="; ".join(filter(None, (problem(lost_on), cluster.problem))),
        advice="; ".join(filter(None, remedies)),
    )
