"""Writes the controller.conf of a member of `connect` or `serve`, from its settings."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from dbaccessor import conf, ownconf
from dbaccessor.standalone import member_ids, overlay
from dbaccessor.standalone.settings import DEFAULT_CLUSTER, Settings


def write(
    settings: Settings,
    state_dir: Path,
    *,
    found: bool,
    news: conf.Changes | None = None,
    nodeless: Collection[str] = (),
) -> None:
    """Raises BadConf, and then leaves the file as it is. `nodeless` is as in `member_ids.assign`."""
    assigned = member_ids.assign(state_dir, settings.listed_id, dict(settings.members), settings.departed, nodeless)
    listed = overlay.of(state_dir, settings.local_id, assigned.addresses, assigned.departed, news)
    _check_secret(settings, state_dir, listed)
    ownconf.write(
        state_dir,
        settings.local_id,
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
        kept=assigned.kept,
        # An address that has stood in for an id is no member that has departed.
        forgotten=assigned.forgotten | assigned.addresses.keys(),
    )


def _check_secret(settings: Settings, state_dir: Path, listed: overlay.MemberList) -> None:
    """Refuse the settings from before the cluster had a secret. Only its present list may switch TLS off."""
    written = member_ids.written_conf(state_dir)
    if settings.secret is not None or written is None or written.tls == "off":
        return
    others = {a for i, a in written.others.items() if i not in listed.departed}
    if others and not (settings.address == written.local_address and others <= {a for _, a in settings.members}):
        raise conf.BadConf(
            f"{state_dir} belongs to the member at {written.local_address} of a cluster with TLS, and these settings"
            " have no `secret`: give that member's settings; or start it, and give only `directory`"
        )
