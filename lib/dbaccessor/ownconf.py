"""Writes `controller.conf` from a member list that a program supplies.

A program that embeds the database calls `write` at every startup, and whenever its members change.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Literal

import msgspec
import yaml

from dbaccessor import conf, timing
from dbaccessor.conf import BadConf, ControllerConf
from dbaccessor.modes import Mode
from dbaccessor.state import member_list
from dbaccessor.state.store import Store
from dbaccessor.support import files, natural_order
from dbaccessor.support.text import reader, yaml_text

_CLONE_REMEDY = "use this member's own directory or an empty one, never a copy of another member's"
_RENAME_REMEDY = "use the existing id and cluster name, or use another state directory"
_MISSING_CONTROLLER_REMEDY = "add its address, or list it as departed"
_MISSING_MEMBER_REMEDY = (
    "add its address to `members`, as {0}=ADDRESS if it has moved; only if it is permanently lost, list it in"
    " `departed` (--departed, DBACCESSOR_DEPARTED)"
)


def write(
    state_dir: str | os.PathLike[str],
    controller_id: str,
    addresses: Mapping[str, str],
    *,
    cluster: str,
    found: bool = False,
    departed: Iterable[str] = (),
    tls: Literal["required", "off"] = "required",
    dqlite_port: int = 17666,
    network_latency_ms: int = timing.LATENCY_DEFAULT_MS,
    failure_domain: str = "",
    listen: str | None = None,
    max_value_mib: int | None = None,
    history_hours: int = conf.HISTORY_DEFAULT_HOURS,
    changes: conf.Changes | None = None,
    kept: Iterable[str] = (),
    forgotten: Iterable[str] = (),
) -> ControllerConf:
    """Write `controller.conf` with these members, and return its content. An identical file is not rewritten.

    - `addresses` has the address of each member by controller id, this controller included: a host name or an IP
      address, with `:PORT` if the member does not use `dqlite_port`.
    - `listen` is where this controller listens, if not on its own address: 0.0.0.0, or an address behind NAT.
    - `departed` are the members that have left permanently.
    - `cluster` is the cluster's name. All its members use this name.
    - `found` allows this controller to bootstrap the cluster, unless its state directory already belongs to one.
      Without `found`, a controller with an empty disk waits for the others and joins them.
    - `failure_domain` names this controller's zone or rack. The voters spread over the members' domains.
    - `max_value_mib` limits the length of a value (docs/reference/limits.md).
    - `history_hours` is how long this controller keeps its data history. With 0, it keeps none.
    - `changes`, `kept` and `forgotten` are only for `dbaccessor.connect` and `serve`.

    If a value in `ControllerConf.covered` has changed, the file's `generation` number is raised above every earlier one
    in this state directory.

    Raises BadConf, and leaves the file unchanged, if the values or the existing file are not valid, if the state
    directory belongs to another cluster or controller, or if an old member is neither in `addresses` nor in `departed`.
    """
    state_dir = Path(state_dir)
    path = state_dir / conf.FILE_NAME
    mode = Mode.IN_PROCESS if changes is None else Mode.STANDALONE
    store = Store(state_dir)
    old = _read(path)
    members = store.members()
    identity = store.identity()
    requested = member_list.MemberList(
        addresses=dict(addresses),
        departed=frozenset(departed),
        changes=changes,
        kept=frozenset(kept),
        forgotten=frozenset(forgotten),
    )
    effective = member_list.decide(requested, member_list.Stored(old, members, identity))
    # Without `found`, any member's id will do, because this id matters only for the bootstrap.
    any_member = old.bootstrap_controller if old else min(addresses, default="")
    if old is not None:
        may_rename = changes is not None and store.is_blank()
        is_other_controller = old.controller_id != controller_id
        if (is_other_controller or old.cluster_uuid != cluster) and not may_rename:
            raise BadConf(
                f"{path} is for {mode.noun} {old.controller_id} of cluster {old.cluster_uuid}, not for {mode.noun}"
                f" {controller_id} of cluster {cluster}: {_CLONE_REMEDY if is_other_controller else _RENAME_REMEDY}"
            )
        if missing := natural_order.sort(effective.missing):
            remedy = _MISSING_CONTROLLER_REMEDY if changes is None else _MISSING_MEMBER_REMEDY.format(missing[0])
            raise BadConf(f"{path} still lists {mode.noun} {missing[0]}: {remedy}")
    elif identity is not None and identity.cluster_uuid != cluster:
        raise BadConf(
            f"{state_dir} contains the data of cluster {identity.cluster_uuid}, not {cluster}: use that cluster name,"
            " or use another state directory"
        )
    if not cluster:
        raise BadConf("the cluster has no name: set the same name on all its members")
    if controller_id not in {*addresses, *effective.departed}:
        raise BadConf(f"{mode.noun} {controller_id} is not among the members: include its own address")
    cluster_exists = (old is not None and old.bootstrapped) or identity is not None or cluster in members.held
    extra = {**(old.extra if old else {}), conf.MAX_VALUE_KEY: max_value_mib}
    if max_value_mib is None:
        del extra[conf.MAX_VALUE_KEY]
    new = msgspec.structs.replace(
        old or ControllerConf(controller_id=controller_id, generation=0, cluster_uuid=cluster),
        controller_id=controller_id,
        cluster_uuid=cluster,
        bootstrap_controller=controller_id if found else any_member,
        bootstrapped=cluster_exists or not found,
        db_bind_addresses=effective.addresses,
        db_unresolved=(),
        departed=tuple(sorted(effective.departed)),
        tls=tls,
        dqlite_port=dqlite_port,
        network_latency_ms=network_latency_ms,
        failure_domain=failure_domain,
        listen=listen,
        history_hours=history_hours,
        extra=extra,
        changes=changes,
        kept=tuple(sorted(effective.kept)) or None,
    )
    if old is None or new.covered() != old.covered() or old.generation < members.generation:
        highest_generation = max(members.generation, members.recorded, new.generation)
        new = msgspec.structs.replace(new, generation=highest_generation + 1)
    text = render(new)
    if conf.parse(text) != new:
        raise BadConf(f"{path} would not contain the given values")
    state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.replace(path, text.encode())
    return new


def render(view: ControllerConf) -> str:
    """Serialize `view`. `dbaccessor.conf.parse` converts the text back to the same value.

    For `connect` and `serve` the file is JSON, so that their clients need not load PyYAML. Earlier versions read it as
    YAML. If it has one of the few values on which the two formats disagree, such as 1e+20, it is written as ordinary
    YAML.
    """
    fields = {
        key: value
        for key, value in msgspec.to_builtins(view).items()
        if key not in ("extra", "units", "removed", "pending-units") and value is not None
    }
    document = {**fields, **view.extra}
    text = yaml.safe_dump(document, sort_keys=False)
    if view.changes is not None:
        with contextlib.suppress(TypeError, ValueError):
            as_json = json.dumps(document, indent=1) + "\n"
            if yaml_text.load(as_json) == yaml_text.load(text):
                return as_json
    return text


def _read(path: Path) -> ControllerConf | None:
    try:
        return conf.parse(reader.read(path))
    except FileNotFoundError:
        return None
    except (reader.Unreadable, BadConf) as error:
        raise BadConf(f"{path} is not valid ({error}): correct it, or delete it to get a new one") from error
