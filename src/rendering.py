"""Renders controller.conf from the `db-cluster` relation, and tells controllerd and the other units about it."""

from __future__ import annotations

import logging

import msgspec
import ops

import controller_conf
import db_cluster
import paths
from controller.unit import unix_http
from dbaccessor.problems.catalogue import Code
from hook_facts import Facts
from hook_status import HookStatus
from publish import Published
from removal import early_join

logger = logging.getLogger(__name__)


def render_controller_conf(
    charm: ops.CharmBase, facts: Facts, address: str, published: Published, status: HookStatus
) -> bool:
    """Bring controller.conf up to date, and return whether the node may now start or join.

    The result is true if controller.conf has changed or the unit has received its first certificate. It is false for a
    renewed certificate, because the cluster may then have no quorum until a later hook writes a new controller.conf.
    """
    if facts.relation is None:
        return False
    changed = False
    if published.app is not None:
        with status.report_disk_errors():
            changed = _write_and_reload(charm, facts, published.app, address, status)
    if published.certificate_changed and not changed:
        unix_http.reload(paths.STATE_DIR)
    if conf_on_disk := controller_conf.read(paths.STATE_DIR):
        db_cluster.write(facts.relation.data[charm.unit], db_cluster.rendered_keys(conf_on_disk))
    is_first_certificate = published.certificate_changed and not facts.own.certificate
    return changed or is_first_certificate


def _write_and_reload(
    charm: ops.CharmBase, facts: Facts, app: db_cluster.AppBag, address: str, status: HookStatus
) -> bool:
    """Write controller.conf and notify controllerd. Return whether the file changed."""
    units = _name_units(facts, app)
    new_conf = app.conf(
        facts.controller_id,
        network_latency_ms=facts.options.latency_ms,
        lease_seconds=facts.options.lease_seconds,
        extra=facts.conf_on_disk.extra if facts.conf_on_disk else {},
        application=charm.app.name,
        units=units,
        dying=facts.goal.dying if facts.goal is not None else (),
        removed=_find_removed_ids(facts, app, units),
        pending=facts.pending_units,
        metrics=facts.metrics,
        provisional_address=early_join.provisional_address(facts, app, address),
        failure_domain=facts.zone,
    )
    history_hours = facts.options.history_hours
    if history_hours is None:
        history_hours = (facts.conf_on_disk or new_conf).history_hours
    new_conf = msgspec.structs.replace(new_conf, history_hours=history_hours)
    try:
        changed = controller_conf.write(new_conf, paths.STATE_DIR)
    except controller_conf.NotRendered as error:
        logger.warning("controller.conf not updated: %s", error)
        status.add(Code.CONF_NOT_WRITTEN(detail=error))
        return False
    if changed:
        is_notified = unix_http.reload(paths.STATE_DIR)
        daemon_state = "is reloading it" if is_notified else "is not running yet"
        is_new_generation = facts.conf_on_disk is None or facts.conf_on_disk.generation != new_conf.generation
        if is_new_generation:  # The advisory and status keys change too often to log.
            logger.info("wrote controller.conf generation %s; controllerd %s", new_conf.generation, daemon_state)
    return changed


def _name_units(facts: Facts, app: db_cluster.AppBag) -> dict[str, str]:
    """Return the unit names for the status by controller id, including those that the leader doesn't list.

    A member may join before the leader publishes it, and remains a member for a while after its unit is gone.
    """
    previous = facts.conf_on_disk.units if facts.conf_on_disk is not None else {}
    unpublished = facts.goal.named - set(app.units.values()) if facts.goal is not None else ()
    return {
        **{i: unit for i, unit in previous.items() if i in facts.member_ids or i in app.unresolved},
        **{db_cluster.assigned_id(unit, app): unit for unit in unpublished},
        **app.units,
    }


def _find_removed_ids(facts: Facts, app: db_cluster.AppBag, units: dict[str, str]) -> set[str]:
    """Return the controllers whose units no longer exist, but that have not departed yet."""
    if facts.goal is None:
        return set()
    # A controller whose unit name is "" is expected to return with its storage volume.
    existing = {i for i, unit in units.items() if not unit or unit in facts.goal.named}
    return {*units, *facts.member_ids} - {*existing, *app.departed, facts.controller_id}
