"""The versions of Juju that localjuju can imitate, and the table of all differences between them.

Other modules read a field of the table. They never compare version numbers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class Version:
    """How one version of Juju behaves."""

    number: str
    # The mount point of a storage. `id` is such as data/0. `attachment` is a UUID that is new at each attachment.
    storage_location: str
    # Whether `juju ssh` and `juju scp` work only after `juju add-ssh-key`.
    needs_ssh_key: bool
    # Whether `juju refresh` takes a charm with a new relation or extra binding.
    refresh_adds_endpoints: bool
    # Whether leader-get, leader-set and the hook leader-settings-changed exist.
    has_leader_settings: bool
    # Whether other units see a unit depart as soon as it is dying. Otherwise the units of another application see that
    # after its relation-broken, and its peers when it is gone.
    departs_at_once: bool
    # Whether a dying unit may finish its hooks even after it has left its last relation and storage.
    waits_for_last_hooks: bool
    # The status in goal-state of a unit that has no machine yet.
    goal_without_machine: str
    # Whether secret-changed follows a unit's first read of a secret that has a later revision than 1.
    announces_first_read: bool
    # The keys with which a unit's databag begins.
    address_keys: tuple[str, ...]
    # Whether a follower may read its own application's databag in a relation to another application.
    follower_reads_own_application: bool
    # The variables that only this version gives to hooks.
    hook_variables: Mapping[str, str]
    # The errors of hook commands.
    no_such_label: str
    no_such_member: str
    no_access_to_secret: str

    @property
    def name(self) -> str:
        """The major and minor number, by which users choose the version."""
        return self.number.rpartition(".")[0]


JUJU_3_6 = Version(
    number="3.6.26",
    storage_location="/var/lib/juju/storage/{id}",
    needs_ssh_key=False,
    refresh_adds_endpoints=True,
    has_leader_settings=True,
    departs_at_once=True,
    waits_for_last_hooks=True,
    goal_without_machine="waiting",
    announces_first_read=True,
    address_keys=("ingress-address", "private-address", "egress-subnets"),
    follower_reads_own_application=False,
    hook_variables={"JUJU_SLA": "unsupported"},
    no_such_label='consumer label "{label}" not found',
    no_such_member='cannot read settings for unit "{unit}" in relation "{relation}": unit "{unit}": settings not found',
    no_access_to_secret="permission denied",
)
JUJU_4_0 = Version(
    number="4.0.12",
    storage_location="/var/lib/juju/storage/{attachment}",
    needs_ssh_key=True,
    refresh_adds_endpoints=False,
    has_leader_settings=False,
    departs_at_once=False,
    waits_for_last_hooks=False,
    goal_without_machine="unknown",
    announces_first_read=False,
    address_keys=("ingress-address", "egress-subnets"),
    follower_reads_own_application=True,
    hook_variables={f"JUJU_CHARM_TRACE_CONFIG_{name}": "" for name in ("CA_CERT", "GRPC", "HTTP")},
    no_such_label='secret URI for consumer label "{label}" not found',
    no_such_member="relation unit not found",
    no_access_to_secret='"{unit}" is not allowed to read this secret',
)

BY_NAME = {version.name: version for version in (JUJU_3_6, JUJU_4_0)}
# python-libjuju, and so pytest-operator, refuses Juju 4.
DEFAULT = JUJU_3_6
