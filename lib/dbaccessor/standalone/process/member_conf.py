"""Writes the controller.conf of a member of `connect` or `serve`, from its settings."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from dbaccessor import conf, ownconf
from dbaccessor.standalone import member_names
from dbaccessor.standalone.settings import Settings
from dbaccessor.state import member_list
from dbaccessor.state.identity import Identity
from dbaccessor.state.reading import StateReader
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

    `cluster` is how the other members spell the cluster's name. Raises BadConf, and then leaves the file as it is.
    """
    reader = StateReader(state_dir)
    written = conf.written_conf(state_dir)
    arguments = member_list.Arguments(
        local_id=settings.local_id,
        listed_id=settings.listed_id,
        members=dict(settings.members),
        departed=_departed(settings, written),
        news=news,
        nodeless=nodeless,
    )
    listed = member_list.decide(arguments, member_list.Stored(written, reader.members(), reader.identity()))
    _check_secret(settings, state_dir, written, listed.departed)
    ownconf.write(
        state_dir,
        arguments.local_id,
        listed.addresses,
        cluster=cluster or _cluster_name(settings, written or reader.identity(), found=found),
        found=found,
        departed=listed.departed,
        tls="off" if settings.secret is None else "required",
        dqlite_port=settings.port,
        network_latency_ms=settings.network_latency_ms,
        failure_domain=settings.failure_domain,
        listen=settings.listen,
        max_value_mib=settings.max_value_mib,
        changes=listed.changes,
        kept=listed.kept,
        forgotten=listed.forgotten,
    )


def _cluster_name(settings: Settings, stored: conf.ControllerConf | Identity | None, *, found: bool) -> str:
    if stored is not None and settings.means_cluster(stored.cluster_uuid):
        return stored.cluster_uuid
    # A member may still join a cluster that has got such a name from an earlier version.
    if found and (variable := spelling.unexpanded(settings.cluster_name)):
        raise conf.BadConf(f"`cluster` contains the unexpanded variable {variable}: use its value instead")
    return settings.cluster_name


def _departed(settings: Settings, written: conf.ControllerConf | None) -> set[str]:
    """Return `departed`, and the ids of the members whose addresses it spells in another way than the file does."""
    departed = set(settings.departed)
    if written is None:
        return departed
    listed = written.db_bind_addresses
    # An entry that is stored as departed has had its effect. A new member may have that address by now.
    unknown = departed - {*listed.values(), *written.departed}
    return departed | {i for word in unknown if (i := member_names.find(word, listed, written.dqlite_port))}


def _check_secret(
    settings: Settings, state_dir: Path, written: conf.ControllerConf | None, departed: Collection[str]
) -> None:
    """Refuse the settings from before the cluster had a secret. Only its present list may switch TLS off."""
    if settings.secret is not None or written is None or written.tls == "off":
        return
    others = {a for i, a in written.others.items() if i not in departed}
    if others and not (settings.address == written.local_address and others <= {a for _, a in settings.members}):
        raise conf.BadConf(
            f"{state_dir} belongs to the member at {written.local_address} in a cluster that uses TLS, but these"
            " settings have no `secret`: pass that member's settings, or start it and pass only `directory`"
        )
