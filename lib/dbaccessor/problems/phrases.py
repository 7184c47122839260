"""The parts of a remedy that depend on how the member is run (`dbaccessor.modes`).

`CHARM` refers to Juju and hactl commands, and `IN_PROCESS` to `dbaccessor` functions. `STANDALONE` refers only to the
arguments of `connect` and `serve`, and to the `dbaccessor` command.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Protocol

from dbaccessor.modes import Mode
from dbaccessor.support import compatible_versions

_COMPARE_AUTHORITIES: Final = "compare the clocks and the authorities in ca.pem on both machines"


class HasMode(Protocol):
    @property
    def mode(self) -> Mode: ...


@dataclass(frozen=True)
class Phrases:
    """One mode's phrases for advice. `process` is what to stop and start, and `status` is the command for details."""

    noun: str  # The term for a member in this mode.
    process: str
    status: str
    conf: str
    address: str
    newer_conf: str
    after_leaving: str
    after_removal: str
    gone: str
    gone_with_quorum: str
    rebuild: str  # `{}` stands for the member to continue with.
    force: str
    recover: str
    grow: str
    spread: str
    trust: str
    bootstrap: str  # Appended to another remedy if this controller has never had the cluster's data.
    upgrade: str = compatible_versions.REMEDY
    wake_others: str = "revive the other members"


CHARM: Final = Phrases(
    noun=Mode.CHARM.noun,
    process="controllerd",
    status="hactl status",
    conf="see juju status",
    address="see the unit's status: if it is blocked, it shows which binding to set",
    newer_conf="wait for the charm to publish a newer one",
    after_leaving="remove this unit",
    after_removal="remove this unit's service",
    gone="remove permanently lost units",
    gone_with_quorum="remove permanently lost units",
    rebuild="run the rebuild-cluster action on {}",
    force="force=true",
    recover="hactl recover",
    grow="add units until there are three",
    spread="use three zones",
    trust=_COMPARE_AUTHORITIES,
    bootstrap="; if no data is left, add a unit and remove the old ones: the new unit starts a new cluster",
    upgrade="run stop-service on every unit, then start-service",
    # A new unit cannot distinguish an election from a lost quorum. The members can, and Juju shows their status too.
    wake_others="if this persists, see their status",
)
IN_PROCESS: Final = Phrases(
    noun=Mode.IN_PROCESS.noun,
    process="the process",
    status="DbAccessor.status()",
    conf="see ownconf.write",
    address="set its address with ownconf.write",
    newer_conf="if no other controller is left, call DbAccessor.rebuild, or use dbaccessor recover",
    after_leaving="stop this process; it can rejoin with an empty state directory",
    after_removal="stop this process permanently",
    gone="list the lost controllers as departed",
    gone_with_quorum="list the lost controllers as departed",
    rebuild="call DbAccessor.rebuild on {}",
    force="force=True",
    recover="dbaccessor recover",
    grow="add members until there are three",
    spread="use three failure domains",
    trust=_COMPARE_AUTHORITIES,
    bootstrap="; if this cluster has never existed, delete the bootstrap member's controller.conf and start it"
    " again, with found=True if it calls ownconf.write",
)
STANDALONE: Final = Phrases(
    noun=Mode.STANDALONE.noun,
    process="the member",
    status="dbaccessor status",
    conf="start the member with its own address and directory",
    address="list its address in `members`",
    newer_conf="start the other members; if none is left, use dbaccessor rebuild or dbaccessor recover",
    after_leaving="stop this member; it can rejoin with an empty state directory",
    after_removal="stop it permanently; or run dbaccessor add-member on another member and remove it from `departed`",
    gone="repair the network; as a last resort for permanently lost machines, run dbaccessor rebuild, which"
    " can lose writes",
    gone_with_quorum="use dbaccessor replace-member or remove-member if a machine is permanently lost",
    rebuild="run dbaccessor rebuild on {}",
    force="--force",
    recover="dbaccessor recover",
    grow="add members until there are three: dbaccessor add-member",
    spread="use three failure domains",
    trust="give both members the same authority.json as `secret`, and compare their clocks",
    bootstrap="; a new cluster is bootstrapped once all members are running with the same `members`, `cluster` and"
    " `secret`, and the one with the lowest id was started with an empty directory",
)
_BY_MODE: Final = {Mode.CHARM: CHARM, Mode.IN_PROCESS: IN_PROCESS, Mode.STANDALONE: STANDALONE}


def for_mode(conf: HasMode | None) -> Phrases:
    """Return the phrases for the member's mode, or the charm's if there is no controller.conf."""
    return CHARM if conf is None else _BY_MODE[conf.mode]
