"""Writes the controller.conf of a member of `connect` or `serve`, from its settings."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from dbaccessor import conf, ownconf
from dbaccessor.standalone.settings import DEFAULT_CLUSTER, Settings
from dbaccessor.state import member_list
from dbaccessor.state.reading import StateReader


def write(
    settings: Settings,
    state_dir: Path,
    *,
    found: bool,
    news: conf.Changes | None = None,
    nodeless: Collection[str] = (),
) -> None:
    """Write controller.conf. `news` and `nodeless` are as in `member_list.Arguments`.

    Raises BadConf, and then leaves the file as it is.
    """
    arguments = member_list.Arguments(
        local_id=settings.local_id,
        listed_id=settings.listed_id,
        members=dict(settings.members),
        departed=settings.departed,
        news=news,
        nodeless=nodeless,
    )
    reader = StateReader(state_dir)
    written = conf.written_conf(state_dir)
    listed = member_list.decide(arguments, member_list.Stored(written, reader.members(), reader.identity()))
    _check_secret(settings, state_dir, written, listed.departed)
    ownconf.write(
        state_dir,
        arguments.local_id,
        listed.addresses,
        cluster=settings.cluster or DEFAULT_CLUSTER,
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


def _check_secret(
    settings: Settings, state_dir: Path, written: conf.ControllerConf | None, departed: Collection[str]
) -> None:
    """Refuse the settings from before the cluster had a secret. Only its present list may switch TLS off."""
    if settings.secret is not None or written is None or written.tls == "off":
        return
    others = {a for i, a in written.others.items() if i not in departed}
    if others and not (settings.address == written.local_address and others <= {a for _, a in settings.members}):
        raise conf.BadConf(
            f"{state_dir} belongs to the member at {written.local_address} of a cluster with TLS, and these settings"
            " have no `secret`: give that member's settings; or start it, and give only `directory`"
        )
