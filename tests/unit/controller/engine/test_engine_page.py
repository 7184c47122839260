"""docs/reference/jobs.md lists the real manifolds."""

from __future__ import annotations

import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from controller.controllerd import manifolds
from controller.controllerd.model_workers import manifolds as model_manifolds
from controller.domain.models.model import ALIVE, Model
from controller.engine import Manifold, Manifolds
from controller.leases import timing

DOCS = Path(__file__).parents[4] / "docs"
WORKERS = (DOCS / "reference" / "jobs.md").read_text()
UUID = "00000000-0000-4000-8000-000000000001"


def documented_inputs(heading: str) -> dict[str, set[str]]:
    """Return each manifold's inputs, from the page's table that begins with this heading."""
    (table,) = re.findall(rf"^\| {heading} \|.*\n\|---.*\n((?:\|.*\n)+)", WORKERS, re.MULTILINE)
    rows = [[cell.strip() for cell in row.strip("|").split("|")] for row in table.splitlines()]
    pairs = [pair for names, _, needs in rows for pair in zip(names.split(", "), needs.split(";"), strict=True)]
    return {name.strip("`"): set(re.findall(r"`([^`]+)`", needs)) for name, needs in pairs}


def actual_inputs(table: Manifolds) -> dict[str, set[str]]:
    return {name: set(manifold.inputs) for name, manifold in table.items()}


def test_the_page_lists_every_manifold_of_the_controller_with_its_inputs():
    any_: Any = SimpleNamespace(
        manifold=lambda *inputs: Manifold(lambda _: any_, inputs), state_dir=Path(), worker=None
    )

    table = manifolds.controller_manifolds(any_, any_, any_, any_, any_, lambda _: None)
    operating = manifolds.operating_manifolds(any_, "", any_, any_, any_, any_, lambda: None)

    assert documented_inputs("manifold") == actual_inputs({**table, **operating, **manifolds.job_manifolds(any_, any_)})


def test_the_page_lists_every_manifold_of_a_model_with_its_inputs():
    watch: Any = SimpleNamespace(model=Model(UUID, "m", "", ALIVE, ""))
    leases: Any = SimpleNamespace(timing=timing.for_latency())
    any_: Any = SimpleNamespace()

    table = model_manifolds.model_manifolds(watch, any_, leases, any_, any_, any_, any_)

    assert documented_inputs("manifold of a model") == actual_inputs(table)
