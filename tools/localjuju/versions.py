"""The Juju versions that localjuju can imitate, and every difference between them.

Other modules read the fields of `Version`, and never compare version numbers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class Version:
    """How one version of Juju behaves."""

    number: str
    # A volume's mount point. `id` is a storage id such as data/0, and `attachment` is a new UUID for each attachment.
    storage_location: str
    # Whether `juju ssh` and `juju scp` work only after `juju add-ssh-key`.
    needs_ssh_key: bool
    # Whether `juju refresh` accepts a charm with a new relation or extra binding.
    refresh_adds_endpoints: bool
    # Whether leader-get, leader-set and the leader-settings-changed hook exist.
    has_leader_settings: bool
    # Whether other units see a unit depart as soon as it is dying. Otherwise, units of other applications see it depart
    # after its relation-broken hook, and its peers only once it has been removed.
    departs_at_once: bool
    # Whether a dying unit may finish its hooks even after it has left its last relation and storage.
    waits_for_last_hooks: bool
    # Whether `remove-unit --force` and `remove-application --force` leave time for hooks, or imply --no-wait.
    waits_for_forced_unit: bool
    # The same for `remove-machine --force`.
    waits_for_forced_machine: bool
    # The status in goal-state of a unit that has no machine yet.
    goal_without_machine: str
    # Whether a unit's first read of a secret triggers secret-changed if the secret is past revision 1.
    announces_first_read: bool
    # The keys that a unit's databag initially contains.
    address_keys: tuple[str, ...]
    # Whether a follower may read its own application's databag in a relation to another application.
    follower_reads_own_application: bool
    # The hook environment variables that are specific to this version.
    hook_variables: Mapping[str, str]
    # Error messages of hook commands.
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
    waits_for_forced_unit=True,
    waits_for_forced_machine=False,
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
    waits_for_forced_unit=False,
    waits_for_forced_machine=True,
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
# The default is 3.6 because python-libjuju, and therefore pytest-operator, rejects Juju 4.
DEFAULT = JUJU_3_6
