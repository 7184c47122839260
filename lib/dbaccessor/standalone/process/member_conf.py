"""Generates controller.conf from the settings of a member run by `connect` or `serve`."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from dbaccessor import conf, ownconf
from dbaccessor.standalone import member_names
from dbaccessor.standalone.settings import Settings
from dbaccessor.state import member_list
from dbaccessor.state.identity import Identity
from dbaccessor.state.store import Store
from dbaccessor.support.text import spelling


def write(
    settings: Settings,
    state_dir: Path,
    *,
    found: bool,
    news: conf.Changes | None = None,
    nodeless: Collection[str] = (),
    cluster: str | None = None,
) -> None:
    """Write controller.conf. `news` and `nodeless` are as in `member_list.Arguments`.

    `cluster` is the cluster's name as the other members spell it. Raises BadConf, leaving the file unchanged.
    """
    store = Store(state_dir)
    current_conf = conf.written_conf(state_dir)
    arguments = member_list.Arguments(
        local_id=settings.local_id,
        listed_id=settings.listed_id,
        members=dict(settings.members),
        departed=_departed(settings, current_conf),
        news=news,
        nodeless=nodeless,
    )
    effective = member_list.decide(arguments, member_list.Stored(current_conf, store.members(), store.identity()))
    _check_secret(settings, state_dir, current_conf, effective.departed)
    ownconf.write(
        state_dir,
        arguments.local_id,
        effective.addresses,
        cluster=cluster or _cluster_name(settings, current_conf or store.identity(), found=found),
        found=found,
        departed=effective.departed,
        tls="off" if settings.secret is None else "required",
        dqlite_port=settings.port,
        network_latency_ms=settings.network_latency_ms,
        failure_domain=settings.failure_domain,
        listen=settings.listen,
        max_value_mib=settings.max_value_mib,
        history_hours=settings.history_hours,
        changes=effective.changes,
        kept=effective.kept,
        forgotten=effective.forgotten,
    )


def _cluster_name(settings: Settings, stored: conf.ControllerConf | Identity | None, *, found: bool) -> str:
    if stored is not None and settings.means_cluster(stored.cluster_uuid):
        return stored.cluster_uuid
    # A member may still join a cluster that was given such a name by an earlier version.
    if found and (variable := spelling.unexpanded(settings.cluster_name)):
        raise conf.BadConf(f"`cluster` contains the unexpanded variable {variable}: use its value instead")
    return settings.cluster_name


def _departed(settings: Settings, current_conf: conf.ControllerConf | None) -> set[str]:
    """Return `departed`, plus the ids of members whose addresses it spells differently from the file."""
    departed = set(settings.departed)
    if current_conf is None:
        return departed
    addresses = current_conf.db_bind_addresses
    # An entry that is already stored as departed has taken effect. A new member may have that address by now.
    unmatched = departed - {*addresses.values(), *current_conf.departed}
    return departed | {i for word in unmatched if (i := member_names.find(word, addresses, current_conf.dqlite_port))}


def _check_secret(
    settings: Settings, state_dir: Path, current_conf: conf.ControllerConf | None, departed: Collection[str]
) -> None:
    """Reject settings from before the cluster had a secret. TLS may only be disabled with the current member list."""
    if settings.secret is not None or current_conf is None or current_conf.tls == "off":
        return
    others = {a for i, a in current_conf.others.items() if i not in departed}
    if others and not (settings.address == current_conf.local_address and others <= {a for _, a in settings.members}):
        raise conf.BadConf(
            f"{state_dir} belongs to the member at {current_conf.local_address} in a cluster that uses TLS, but these"
            " settings have no `secret`: pass that member's settings, or start it and pass only `directory`"
        )
