"""The lease metrics of a real manager, and their entries in the reference."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.exposition import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from controller.controllerd import metrics
from controller.leases import Denied, Key, Manager
from controller.leases import timing as timings
from controller.leases.clock import Clock
from controller.leases.renewer import LOSSES
from dbaccessor.state.identity import Epoch
from fakes import jumping_loop
from fakes.lease_table import MemoryStore, Table

PAGE = Path(__file__).parents[4] / "docs" / "reference" / "metrics.md"
TIMING = timings.for_latency()
DURATION = TIMING.duration_seconds


def key(name: str) -> Key:
    return Key("singular-controller", name, name)


def manager_of(table: Table, holder: str) -> tuple[Manager, MemoryStore]:
    loop = asyncio.get_running_loop()
    store, clock = MemoryStore(table, 0.001), Clock(lambda: 1000 + loop.time(), lambda: 50 + loop.time(), lambda: 1.7e9)
    return Manager(store, holder, lambda: Epoch(0, ""), timing=TIMING, clock=clock), store


def page(manager: Manager | None) -> dict[tuple[str, ...], float]:
    """Return the lease samples that Prometheus would scrape."""
    told: dict[str, Any] = {"state": "started", **({} if manager is None else {"report": manager.report()})}

    class Registry:
        def collect(self):
            return metrics.collect({"manifolds": {"lease-manager": told}}, {})

    text = generate_latest(Registry()).decode()  # type: ignore[arg-type]
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
        if sample.name.startswith("ha_controller_lease")
    }


@pytest.fixture(scope="module")
def told() -> dict[tuple[str, ...], float]:
    """The metrics after claiming three leases, extending and releasing one, and being denied one and taking it over."""

    async def story() -> dict[tuple[str, ...], float]:
        table = Table()
        (mine, store), (theirs, other) = manager_of(table, "0"), manager_of(table, "1")
        running = [asyncio.create_task(each.run()) for each in (mine, theirs)]
        for name in "abc":
            await mine.claim(key(name), DURATION)
        await mine.claim(key("a"), 2 * DURATION)
        await mine.revoke(key("a"))
        await theirs.claim(key("x"), DURATION)
        with pytest.raises(Denied):
            await mine.claim(key("x"), DURATION)
        other.cut = True
        running[1].cancel()
        await mine.wait_until_free(key("x"))
        await mine.claim(key("x"), DURATION)
        # Lost in each of the ways. First an older table is restored, without one of the leases.
        kept = [row for row, _ in table.rows.values() if row.key != key("b")]
        table.rows = {row.key: (row, number) for number, row in enumerate(kept, 1)}
        await asyncio.sleep(3)
        mine.held(key("c")).end("the fence of c has token 0.9 of controller 7, not 0.1")  # type: ignore[union-attr]
        await asyncio.sleep(2)
        store.cut = True
        await asyncio.sleep(DURATION)
        found = page(mine)
        running[0].cancel()
        return found

    return jumping_loop.run(story())


def test_claims_renewals_revocations_and_lookups_are_counted(told: dict[tuple[str, ...], float]):
    name = "ha_controller_lease_"
    assert told[name + "claims_total", "granted"] == 4
    assert told[name + "claims_total", "denied"] == 1
    assert told[name + "extensions_total",] == 1
    assert told[name + "revocations_total",] == 1
    assert told[name + "renewals_total", "done"] > 5
    assert told[name + "renewals_total", "failed"] >= 1
    assert told[name + "lookups_total", "done"] > 10
    assert told[name + "lookups_total", "failed"] >= 1
    assert told[name + "held",] == 0
    assert 0 < told[name + "least_seconds_left",] < DURATION


def test_each_loss_is_counted_by_its_reason(told: dict[tuple[str, ...], float]):
    lost = {kind: told["ha_controller_lease_losses_total", kind] for kind in LOSSES}

    assert lost == {"late": 1, "taken-over": 0, "freed": 1, "fenced": 1}


def test_the_time_to_take_over_is_a_histogram_around_the_duration(told: dict[tuple[str, ...], float]):
    name = "ha_controller_lease_takeover_seconds"

    assert told[name + "_count",] == 1
    assert DURATION <= told[name + "_sum",] <= DURATION + TIMING.poll_seconds + 0.1
    assert told[name + "_bucket", "4.0"] == 0
    assert told[name + "_bucket", "5.5"] == told[name + "_bucket", "+Inf"] == 1


def test_lease_held_by_another_controller_counts_as_taken_over():
    async def story() -> None:
        table = Table()
        manager, store = manager_of(table, "0")
        running = asyncio.create_task(manager.run())
        await manager.claim(key("a"), DURATION)
        other, _ = manager_of(table, "1")
        # As after a recovery of the cluster from older data: another holds what this one renews still.
        row, changed = table.rows[key("a")]
        attempt = other._new_attempt(key("a"), row, row.duration_ms)
        table.rows[key("a")] = attempt.row, changed + 1
        await asyncio.sleep(3)
        assert page(manager)["ha_controller_lease_losses_total", "taken-over"] == 1
        running.cancel()
        store.cut = True

    jumping_loop.run(story())


def test_no_lease_metrics_without_a_manager():
    assert page(None) == {}


def test_lease_series_match_the_reference(
    told: dict[tuple[str, ...], float],
):
    documented = set(re.findall(r"^\| `(ha_controller_lease_\w+)`", PAGE.read_text(), re.MULTILINE))

    assert {re.sub(r"_(bucket|count|sum)$", "", name) for name, *_ in told} == documented
