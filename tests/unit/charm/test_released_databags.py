"""A newer leader takes over a cluster unchanged from the databags that released versions wrote."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

import topology
from db_cluster import AppBag, UnitBag

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"


@pytest.mark.parametrize("folder", sorted(RELEASED.iterdir()), ids=lambda path: path.name)
def test_a_newer_leader_keeps_the_cluster_and_its_address_map(folder: Path):
    seen = yaml.safe_load((folder / "databags.yaml").read_text())["controller/0"]["relation-info"][0]
    units = {name: UnitBag.parse(unit["data"]) for name, unit in seen["related-units"].items()}
    units["controller/0"] = UnitBag.parse(seen["local-unit"]["data"])
    app = AppBag.parse(seen["application-data"])

    proposal = topology.propose(topology.View(app, units, topology.Goal(frozenset(units))), lambda: "a new cluster")

    assert len(app.addresses) == len(units) == 3
    assert (proposal.app, proposal.map_problem) == (app, "")
