"""`dbaccessor status`."""

from __future__ import annotations

import sys
from pathlib import Path

import msgspec

from dbaccessor import decoding
from dbaccessor.member.reporting import statussocket
from dbaccessor.plaintext import plain
from dbaccessor.shell import table
from dbaccessor.status import Member, Status

_EXIT_STATUSES = {"healthy": 0, "degraded": 3, "no-quorum": 4, "down": 4}
_NOT_RUNNING = 5


def show(directory: Path, *, as_json: bool) -> int:
    """Print the member's status, and return the exit status."""
    try:
        document = statussocket.ask(directory)
        status = decoding.from_json(document, Status)
    except PermissionError:
        print(f"dbaccessor: run this as the user that owns {directory}", file=sys.stderr)
        return _NOT_RUNNING
    except (OSError, msgspec.DecodeError):
        reason = "it does not run, or it waits for the others to found the cluster; see the service's log"
        print(f"dbaccessor: no member answers in {directory}: {reason}", file=sys.stderr)
        return _NOT_RUNNING
    if as_json:
        print(document.decode())
    else:
        _print(status)
    return _EXIT_STATUSES["down" if status.cluster is None else status.cluster.health]


def _print(status: Status) -> None:
    cluster = status.cluster
    if cluster is not None:
        verdict = [f"cluster {cluster.health}", f"may lose {cluster.may_lose}" * cluster.ha, cluster.problem]
        print(plain("; ".join(filter(None, [*verdict, cluster.advice]))), end="\n\n")
        rows = ((member.controller_id, member.role, member.address, _state(member)) for member in cluster.members)
        table.show(("MEMBER", "ROLE", "ADDRESS", "STATE"), rows)
        print()
    print(plain(f"member {status.controller_id} is {status.state} since {status.since}"))
    for wait in status.waits:
        print(plain(f"{wait.reason}: {wait.remedy}" if wait.remedy else wait.reason))


def _state(member: Member) -> str:
    words = ["answers" if member.answers else "silent", "leader" * member.leader, "here" * member.here, member.problem]
    return ", ".join(filter(None, words))
