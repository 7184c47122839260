"""docs/reference/jobs.md lists the real manifolds, and the example of docs/explanation/workers.md runs."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from controller.controllerd import manifolds
from controller.controllerd.model_workers import manifolds as model_manifolds
from controller.domain.models.model import ALIVE, Model
from controller.engine import Engine, Manifold, Manifolds, lend
from controller.leases import Key, Responsibility, Singular, Token, timing
from dbaccessor.client.aio.database import Database
from fakes.sqlite_node import SqliteNode

DOCS = Path(__file__).parents[4] / "docs"
PAGE = (DOCS / "explanation" / "workers.md").read_text()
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


class Held(Singular):
    """A flag that is true."""

    def __init__(self) -> None:
        self.responsibility = Responsibility(Key("n", "m", "m"), Token(0, 1), "0", "i", lambda: 0.0)


def test_sweeper_example_deletes_rows_and_reports_their_count():
    (source,) = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    skeleton: dict[str, Any] = {}
    exec(source, skeleton)

    async def story() -> None:
        node = SqliteNode("CREATE TABLE crumb (what TEXT)")
        node.sqlite.execute("INSERT INTO crumb VALUES ('a'), ('b')")
        database = Database(node, "model-m")  # type: ignore[arg-type]
        engine = Engine({"model-database": lend(database), "is-responsible": lend(Held()), **skeleton["MANIFOLDS"]})
        running = asyncio.create_task(engine.run())
        async with asyncio.timeout(10):
            while engine.report()["manifolds"]["sweeper"].get("report") != {"swept": 2}:
                await asyncio.sleep(0.01)
        assert node.sqlite.execute("SELECT count(*) FROM fence").fetchone() == (1,)
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        database.close()

    asyncio.run(story())
