"""A newer leader takes over a cluster unchanged from the databags that released versions wrote."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest
import yaml

import topology
from backup import inventory
from db_cluster import AppBag, UnitBag

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"


def read_databags(file: Path) -> tuple[AppBag, dict[str, UnitBag]]:
    """Parse the peer relation in the output of `juju show-unit`."""
    ((own_name, own_unit),) = yaml.safe_load(file.read_text()).items()
    peers = own_unit["relation-info"][0]
    units = {**peers["related-units"], own_name: peers["local-unit"]}
    return AppBag.parse(peers["application-data"]), {name: UnitBag.parse(unit["data"]) for name, unit in units.items()}


@pytest.mark.parametrize("folder", sorted(RELEASED.iterdir()), ids=lambda path: path.name)
def test_a_newer_leader_keeps_the_cluster_and_its_address_map(folder: Path):
    app, units = read_databags(folder / "databags.yaml")

    proposal = topology.propose(topology.View(app, units, topology.Goal(frozenset(units))), lambda: "a new cluster")

    assert len(app.addresses) == len(units) == 3
    assert (proposal.app, proposal.incomplete_view_reason) == (app, "")


@pytest.mark.parametrize("dying", [{"controller/0", "controller/3"}, set()], ids=["still waiting", "gone"])
def test_a_newer_leader_continues_a_replacement_that_0_8_0_began(dying: set[str]):
    """controller/1 was forced out, 4 has no machine, and 6 has joined without a published address."""
    app, units = read_databags(RELEASED / "format-8" / "replacing-databags.yaml")
    goal = topology.Goal(frozenset({*units, "controller/4"}), frozenset(dying))

    pending = topology.propose(topology.View(app, units, goal), lambda: "a new cluster")

    assert (pending.app.cluster_uuid, pending.app.departed) == (app.cluster_uuid, ("2",))
    assert pending.app.addresses == {**app.addresses, "6": "10.77.0.18"}
    assert "controller/4" in pending.incomplete_view_reason

    final = topology.propose(
        topology.View(pending.app, units, topology.Goal(frozenset(units))), lambda: "a new cluster"
    )

    assert (final.app.cluster_uuid, set(final.app.addresses), final.app.unresolved) == (
        app.cluster_uuid,
        {"5", "6"},
        (),
    )
    assert {"0", "1", "2", "3"} <= set(final.app.departed)


@pytest.mark.parametrize(
    ("file", "lost_on"), [("lost-databags.yaml", "2027-01-05"), ("databags.yaml", "")], ids=["empty", "restored"]
)
def test_a_loss_that_0_11_0_recorded_lasts_until_a_unit_reports_a_restore(file: str, lost_on: str):
    """controller/1 started an empty cluster, and later restored a backup of the lost one."""
    app, _ = read_databags(RELEASED / "format-9" / "lost-databags.yaml")
    _, units = read_databags(RELEASED / "format-9" / file)

    proposal = topology.propose(topology.View(app, units, topology.Goal(frozenset(units))), lambda: "a new cluster")

    assert (proposal.app.cluster_uuid, proposal.app.data_lost_on) == (app.cluster_uuid, lost_on)


def test_the_backups_that_a_unit_of_0_12_0_has_published_are_readable():
    unit = yaml.safe_load((RELEASED / "format-10" / "databags.yaml").read_text())["controller/0"]
    databag = unit["relation-info"][0]["local-unit"]["data"]

    backups = msgspec.json.decode(databag[inventory._LIST_KEY], type=list[inventory.Backup])

    assert inventory._parse_time(databag[inventory._TIME_KEY]).isoformat() == "2027-01-09T17:49:26.927855+00:00"
    assert [(backup.file, backup.made.isoformat(), backup.size) for backup in backups] == [
        ("20270109T174925Z-b22f3d55-0.tar", "2027-01-09T17:49:25+00:00", 394240),
        ("original.tar", "2027-01-09T17:49:04+00:00", 394240),
    ]
