"""The recorded scenario: two applications of the charm, `a` with storage and `b` without, from deployment to removal.

Each step causes only one change per unit, because Juju runs the hooks for multiple changes in no particular order.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from recorder.player import Player, Units, held_in

PEERS = "-r $(relation-ids peers)"
SHARED = "$(secret-info-get --label shared | head -n 1 | tr -d :)"
TOKEN = "$(config-get token)"


def play(p: Player) -> None:
    for chapter in (
        _deploy,
        _relate,
        _secrets,
        _storage,
        _refresh,
        _remove_with_peers,
        _remove_in_a_hurry,
        _remove_after_a_reboot,
    ):
        chapter(p)


def _have(*names: str) -> Callable[[Units], bool]:
    """Return the condition that exactly these units exist, and that each application has a leader."""
    apps = {name.partition("/")[0] for name in names}
    return lambda units: set(units) == set(names) and sum(u.get("leader", False) for u in units.values()) == len(apps)


def _held(*names: str) -> Callable[[Units], bool]:
    """Return the condition that these units are held in a hook, unless they are gone."""
    return lambda units: all(held_in(units[name]) for name in names if name in units)


def _deploy(p: Player) -> None:
    # Juju stores the settings that only localjuju knows, and ignores them.
    p.run(
        "model-config",
        "update-status-hook-interval=60m",
        "leadership-lease=0.5s",
        "forced-hooks=0s",
        "last-hooks=0s",
    )
    with p.step("deploy", _have("a/0", "b/0")):
        charm = p.pack("first")
        p.juju(f"deploy {charm} a --storage data=lxd,1G")
        p.juju(f"deploy {charm} b")
    with p.step("the leaders write to their peer relations"):
        p.juju("ssh --no-host-key-checks 0 true")
        p.add_key()
        for unit in ("a/0", "b/0"):
            p.ask(unit, f"relation-set {PEERS} --app from=leader", "secret-add --label shared word=first")
    with p.step("add a unit to each application", _have("a/0", "a/1", "b/0", "b/1")):
        p.juju("add-unit a")
        p.juju("add-unit b")
    with p.step("a unit writes its databag, and an option changes"):
        p.ask("a/1", f"relation-set {PEERS} from=follower", f"relation-get {PEERS} from a/1")
        p.juju("config b word=two")
    with p.step("hook commands on a leader and on a follower"):
        for unit in ("a/1", "a/0"):
            p.ask(unit, *_COMMANDS)
        p.juju("run b/0 look")


_COMMANDS = (
    "leader-set word=first",
    "leader-get --format=json",
    "leader-get word",
    "leader-get missing --format=json",
    "is-leader",
    "relation-ids peers",
    f"relation-list {PEERS}",
    f"relation-list {PEERS} --app",
    f"relation-get {PEERS} missing a/0 --format=json",
    f"relation-set {PEERS} --app from=leader",
    "relation-get -r peers:99 - a/0",
    "config-get word",
    "config-get --all --format=json",
    "status-set --application=true active fine",
    "status-get --application=true --include-data --format=json",
    "status-set error",
    "open-port 8080; open-port 53/udp; opened-ports --format=json",
    "state-set key=value; state-get --format=json",
    "network-get peers --ingress-address",
    "network-get missing",
    "unit-get private-address",
    "storage-get -s data/99",
    "secret-ids --format=json",
    "secret-info-get --label shared --format=json",
    "secret-get --label missing",
    "secret-add --label other --expire 2099-01-02T03:04:05.678 word=other",
    "secret-info-get --label other --format=json",
    "secret-add --expire soon word=other",
)


def _relate(p: Player) -> None:
    with p.step("relate the applications"):
        p.juju("integrate a:out b:in")
    with p.step("the leader grants a secret, and writes its id"):
        out = "-r $(relation-ids out)"
        p.ask("a/0", f"secret-grant {SHARED} {out}", f"relation-set {out} --app secret=secret:{SHARED}")


def _secrets(p: Player) -> None:
    with p.step("the secret gets a new revision"):
        p.ask("b/0", "secret-get $(relation-get -r $(relation-ids in) --app secret a) --label theirs --format=json")
        p.ask("a/0", f"secret-set {SHARED} word=second")
    with p.step("all readers take the new revision"):
        for unit, label in (("a/0", "shared"), ("a/1", "shared"), ("b/0", "theirs")):
            p.ask(unit, *(f"secret-get --label {label} --format=json{how}" for how in ("", " --peek", " --refresh")))
    with p.step("the user gives a secret to an application"):
        token = p.juju("add-secret token word=first --info 'A token.'")
        p.juju(f"config b token={token}")
    with p.step("the user grants the secret, and changes it"):
        p.ask("b/1", f"secret-get {TOKEN} --format=json")
        p.juju("grant-secret token b")
        p.ask("b/1", f"secret-get {TOKEN} word", f"secret-info-get {TOKEN}")
        p.juju("update-secret token word=second")
    with p.step("the user looks at the secret"):
        p.juju("show-secret token --reveal --format json", shows=True)
        p.juju("show-secret token --revisions --format json", shows=True)
        p.juju("secrets --owner application-b --format json", shows=True)


def _storage(p: Player) -> None:
    def is_detached(_: Units) -> bool:
        return '"detached"' in p.run("storage", "--format", "json").stdout

    with p.step("detach a storage", _held("a/1")):
        p.juju("detach-storage data/1")
    with p.step("storage-detaching ends", is_detached):
        p.order("a/1", "go")
    time.sleep(p.pace.cleanup_seconds)  # Juju 4.0 shows a volume as detached before it can be reattached.
    with p.step("attach the storage again", lambda _: "data/1" in p.run("exec", "-u", "a/1", "storage-list").stdout):
        p.juju("attach-storage a/1 data/1")


def _refreshes_last(p: Player) -> bool:
    """Juju 4 sometimes restarts a unit's agent during a refresh, which would change the hooks of the unit's removal."""
    return not p.version().startswith("3.")


def _refresh(p: Player) -> None:
    with p.step("refresh"):
        if not _refreshes_last(p):
            p.juju(f"refresh a --path {p.pack('second')}")
        p.juju(f"refresh b --path {p.pack('resource', resources={'blob': {'type': 'file', 'filename': 'blob'}})}")
    with p.step("refresh to a charm with a new binding"):
        p.juju(f"refresh b --path {p.pack('binding', **{'extra-bindings': {'extra': None}})}")
    with p.step("refresh to a charm with a new relation"):
        requires = {"in": {"interface": "recorder"}, "more": {"interface": "more"}}
        p.juju(f"refresh a --path {p.pack('relation', requires=requires)}")


def _remove_with_peers(p: Player) -> None:
    with p.step("remove a follower that has a peer and a relation", _held("b/1")):
        p.order("b/1")
        p.juju("remove-unit --no-prompt b/1")
    with p.step("the follower's stop ends", _held("b/1")):
        p.order("b/1", "go")
    with p.step("the follower's remove ends", _have("a/0", "a/1", "b/0")):
        p.order("b/1", "go")
    with p.step("remove the relation"):
        p.juju("remove-relation a:out b:in")
    with p.step("remove a leader that has a peer and a storage", _held("a/0")):
        p.order("a/0")
        p.juju("remove-unit --no-prompt a/0")
    with p.step("the leader's storage-detaching ends", _held("a/0")):
        p.order("a/0", "go")
    with p.step("the leader's stop ends", _held("a/0")):
        p.order("a/0", "go")
    with p.step("the leader's remove ends", _have("a/1", "b/0")):
        p.order("a/0", "go")


def _remove_in_a_hurry(p: Player) -> None:
    with p.step("add a unit, and remove the only other one before the new one has a machine"):
        p.run("model-config", "provisioning-delay=1h")  # Juju's machines are slow without it.
        for app, old in (("a", "a/1"), ("b", "b/0")):
            p.order(old)
            p.juju(f"add-unit {app}")
            p.juju(f"remove-unit --no-prompt {old}")
        p.wait("the old units are held", _held("a/1", "b/0"))
        p.run("model-config", "provisioning-delay=0s")
        time.sleep(p.pace.lease_seconds)  # The recording shows the leader after a full lease period.
    with p.step("the held hooks look again, and the new units write"):
        for new, old in (("a/2", "a/1"), ("b/2", "b/0")):
            p.ask(new, f"relation-set {PEERS} from=new")
            p.order(old, "look")
    with p.step("storage-detaching of the old unit ends", _held("a/1")):
        p.order("a/1", "go")
    with p.step("remove the application while a unit is in stop", _held("a/1", "a/2")):
        p.order("a/2")
        p.juju("remove-application --no-prompt a")
    with p.step("the held stop looks again, and the follower's storage-detaching ends", _held("a/2")):
        p.order("a/1", "look")
        p.order("a/2", "go")
    with p.step("stop ends on both units", _held("a/1", "a/2")):
        p.order("a/1", "go")
        p.order("a/2", "go")
    with p.step("remove ends on both units, and a unit in stop is removed by force", _have("b/2")):
        p.order("a/1", "go")
        p.order("a/2", "go")
        p.juju("remove-unit --no-prompt --force b/0")


def _remove_after_a_reboot(p: Player) -> None:
    if _refreshes_last(p):
        with p.step("refresh the last unit"):
            p.juju(f"refresh b --path {p.pack('second')}")
    with p.step("the last unit reboots"):
        p.juju("config b word=reboot")
        # No command runs between the hook that asks for the reboot and the agent's restart.
        p.wait("the reboot", lambda _: p.run("exec", "-u", "b/2", "test -e /var/lib/recorder/rebooted").returncode == 0)
    with p.step("remove the rebooted unit", _held("b/2")):
        p.juju("remove-unit --no-prompt b/2")
    with p.step("its relation-broken ends, and Juju has time to remove it in stop"):
        p.order("b/2", "go")
        time.sleep(p.pace.cleanup_seconds)  # The recording shows whether the unit is still there.
    for unit in p.units():
        p.order(unit)
