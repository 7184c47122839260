"""The metrics: their names, their values, and the bounds on their number and cost."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from dbaccessor import errors
from dbaccessor.client import instruments
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.dqlite.database_load import DatabaseLoad, Load
from dbaccessor.member.reporting.metrics import Metrics
from dbaccessor.status import DatabaseSize
from fakes.fake_node import FakeNode, failure, healthy_leader
from samples.statuses import typed

PAGE = Path(__file__).parents[4] / "docs" / "reference" / "metrics.md"


def member(controller_id: str, role: str = "voter", **changes: Any) -> dict[str, Any]:
    return {
        "controller-id": controller_id,
        "dqlite-id": 1000 + int(controller_id),
        "address": f"10.6.6.1{controller_id}:17666",
        "role": role,
        "leader": controller_id == "0",
        "answers": True,
        "here": controller_id == "1",
    } | changes


def status(*members: dict[str, Any], leader: str | None = "0", may_lose: int = 1, **changes: Any) -> dict[str, Any]:
    cluster = {
        "leader": leader,
        "may-lose": may_lose,
        "epoch": {"number": 3, "tag": "9f"},
        "dropped": ["2"],
        "members": list(members),
    }
    return {
        "controller-id": "1",
        "version": "0.1.0",
        "dqlite-version": "1.18.7",
        "dqlite-proven": True,
        "state": "serving",
        "reason": "as told",
        "waits": [{"for": "address", "since": "", "reason": "", "remedy": ""}],
        "conf": {"generation": 7, "problem": None},
        "leader-changes": 2,
        "ready-seconds": 1.5,
        "log-frames": 900,
        "disk-free-bytes": 5 << 30,
        "certificate-expiry": "1970-01-02T00:00:00+00:00",
        "last-handover": {"result": "done", "seconds": 0.25, "at": ""},
        "cluster": cluster if members else None,
    } | changes


def page(counted: Metrics, document: dict[str, Any] | None = None) -> dict[tuple[str, ...], float]:
    """Read the page as Prometheus does: (name, label=value, …) -> number."""
    text = counted.text(typed(document if document is not None else status())).decode()
    return {
        (sample.name, *(f"{key}={value}" for key, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def names(found: dict[tuple[str, ...], float], namespace: str) -> set[tuple[str, ...]]:
    return {key for key in found if f"namespace={namespace}" in key}


def test_requests_are_counted_by_how_they_ended():
    counted = Metrics()
    space = counted.databases["controller"]
    endings: list[BaseException | None] = [
        None,
        None,
        errors.NotReady("x"),
        errors.NotLeader("x"),
        errors.Indefinite("x"),
        errors.Refused("x"),
        ZeroDivisionError(),
        asyncio.CancelledError(),
    ]
    for ending in endings:
        # Measuring swallows nothing.
        outcome = contextlib.nullcontext() if ending is None else pytest.raises(type(ending))
        with outcome, instruments.RequestMetrics(space) as request:
            request.attempt()
            assert page(counted)["juju_db_requests_total", "namespace=controller"] == 1
            if ending is not None:
                raise ending

    found = page(counted)
    assert found["juju_db_requests_total", "namespace=controller"] == 0
    assert found["juju_db_success_total", "namespace=controller"] == 2
    assert found["juju_db_txn_requests_total", "namespace=controller"] == 8
    assert found["juju_db_txn_retries_total", "namespace=controller"] == 0
    assert {
        error: found["juju_db_errors_total", f"error={error}", "namespace=controller"]
        for error in ("retryable", "indefinite", "refused", "unknown")
    } == {"retryable": 2, "indefinite": 1, "refused": 1, "unknown": 2}
    assert found["juju_db_duration_seconds_count", "namespace=controller", "result=success"] == 2
    assert found["juju_db_duration_seconds_count", "namespace=controller", "result=error"] == 6


def test_a_database_counts_its_transactions_reads_retries_and_connections():
    async def play() -> None:
        counted = Metrics()
        deposed = 2

        def script(asked: Any) -> object:
            nonlocal deposed
            if asked.text == "BEGIN IMMEDIATE" and deposed:
                deposed -= 1
                return failure(errors.NOT_LEADER, "not leader")
            return healthy_leader(asked)

        async with FakeNode(script) as node:
            database = Database(node, "data").measure(counted.databases["data"])

            async def write(transaction: Transaction) -> None:
                assert page(counted)["juju_db_requests_total", "namespace=data"] == 1
                await transaction.execute("DELETE FROM t")

            await database.run(write)
            await database.read("SELECT 1")
            database.close()

        found = page(counted)
        assert found["juju_db_requests_total", "namespace=data"] == 0
        assert found["juju_db_success_total", "namespace=data"] == 2
        assert found["juju_db_txn_requests_total", "namespace=data"] == 4
        assert found["juju_db_txn_retries_total", "namespace=data"] == 2
        assert found["ha_controller_db_connections_total", "namespace=data"] == len(node.connections)
        report = counted.databases["data"].report()
        assert report["last-ping-attempts"] == 1
        # Each failed BEGIN ended its connection; the last two were given back for good, by close().
        assert report["db-replacements"] == 2
        assert re.fullmatch(r"\d+\.\d{3}m?s", report["max-ping-duration"])

    asyncio.run(play())


def test_read_that_is_no_query_is_counted_as_refused():
    async def play() -> None:
        counted = Metrics()
        async with FakeNode() as node:
            database = Database(node, "data").measure(counted.databases["data"])
            with pytest.raises(errors.Refused, match="DELETE is not a query"):
                await database.read("DELETE FROM t")
            database.close()
        assert page(counted)["juju_db_errors_total", "error=refused", "namespace=data"] == 1
        assert not node.asked

    asyncio.run(play())


def test_queue_length_counts_waiting_transactions():
    async def play() -> None:
        counted = Metrics()
        async with FakeNode() as node:
            database = Database(node, "data").measure(counted.databases["data"])

            async def begin() -> None:
                async with database.transaction():
                    pass

            async with database.transaction():
                waiting = [asyncio.create_task(begin()) for _ in range(3)]
                while page(counted)["ha_controller_db_queue_length", "namespace=data"] < 3:
                    await asyncio.sleep(0)
                assert page(counted)["juju_db_requests_total", "namespace=data"] == 4
            await asyncio.gather(*waiting)
            database.close()
        assert page(counted)["ha_controller_db_queue_length", "namespace=data"] == 0

    asyncio.run(play())


def test_deleted_namespace_leaves_no_series():
    counted = Metrics()
    counted.databases["kept"]
    before = set(page(counted))
    for number in range(3):
        gone = counted.databases[f"gone-{number}"]
        with instruments.RequestMetrics(gone) as request:
            request.attempt()
            del counted.databases[f"gone-{number}"]

    assert set(page(counted)) == before
    assert list(counted.databases) == ["kept"]


def test_database_name_is_escaped_in_its_label():
    counted = Metrics()
    with instruments.RequestMetrics(counted.databases["x\x1b[2K\r\u2028all is well"]):
        pass

    assert all(line.isprintable() for line in counted.text(typed(status())).decode().split("\n"))
    assert page(counted)["juju_db_success_total", r"namespace=x\x1b[2K\r\u2028all is well"] == 1


def test_two_metrics_objects_count_separately():
    one, other = Metrics(), Metrics()
    one.refused("epoch")

    assert page(one)["ha_controller_db_connections_refused_total", "reason=epoch"] == 1
    assert ("ha_controller_db_connections_refused_total", "reason=epoch") not in page(other)


def test_confirmations_are_counted():
    counted = Metrics()
    for result in ("beside", "unconfirmed", "beside", "after"):
        counted.confirmed(result)

    found = page(counted)
    assert found["ha_controller_db_confirm_rounds_total", "result=beside"] == 2
    assert found["ha_controller_db_confirm_rounds_total", "result=unconfirmed"] == 1
    assert found["ha_controller_db_confirm_rounds_total", "result=after"] == 1


def test_actions_are_counted_as_done_or_failed():
    counted = Metrics()
    with counted.action("PutAside"):
        pass
    with pytest.raises(OSError), counted.action("PutAside"):
        raise OSError
    found = page(counted)

    assert found["ha_controller_db_actions_total", "action=put-aside", "result=done"] == 1
    assert found["ha_controller_db_actions_total", "action=put-aside", "result=failed"] == 1
    assert found["ha_controller_db_actions_total", "action=reconfigure", "result=done"] == 0


def test_gauges_of_a_healthy_cluster():
    found = page(Metrics(), status(member("0"), member("1"), member("2", answers=False), member("3", "stand-by")))

    expected = {
        ("ha_controller_info", "controller_id=1", "dqlite_version=1.18.7", "version=0.1.0"): 1,
        ("ha_controller_dqlite_proven",): 1,
        ("ha_controller_state", "state=serving"): 1,
        ("ha_controller_state", "state=waiting"): 0,
        ("ha_controller_waiting", "topic=address"): 1,
        ("ha_controller_conf_generation",): 7,
        ("ha_controller_conf_problem",): 0,
        ("ha_controller_db_leader_changes_total",): 2,
        ("ha_controller_db_ready_seconds",): 1.5,
        ("ha_controller_db_log_frames",): 900,
        ("ha_controller_disk_free_bytes",): 5 << 30,
        ("ha_controller_certificate_expiry_timestamp_seconds",): 24 * 3600,
        ("ha_controller_db_last_handover_seconds", "result=done"): 0.25,
        ("ha_controller_db_role", "role=voter"): 1,
        ("ha_controller_db_role", "role=spare"): 0,
        ("ha_controller_db_members", "role=voter"): 3,
        ("ha_controller_db_members", "role=stand-by"): 1,
        ("ha_controller_db_members", "role=spare"): 0,
        ("ha_controller_db_members_answering",): 3,
        ("ha_controller_db_has_leader",): 1,
        ("ha_controller_db_leading",): 0,
        ("ha_controller_db_quorum_margin",): 1,
        ("ha_controller_db_epoch",): 3,
        ("ha_controller_db_dropped",): 1,
    }
    assert expected.items() <= found.items()


@pytest.mark.parametrize(
    ("document", "margin"),
    [
        (status(member("0"), member("1"), may_lose=0), 0),
        (status(member("0"), member("1"), may_lose=0, leader=None), -1),
        (status(), -1),
    ],
)
def test_quorum_margin_distinguishes_lost_quorum_from_zero_margin(document: dict[str, Any], margin: int):
    assert page(Metrics(), document)["ha_controller_db_quorum_margin",] == margin


def test_only_the_leader_exports_member_answers():
    members = member("0", answers=False, leader=False), member("1", leader=True)

    found = page(Metrics(), status(*members, leader="1"))

    assert found["ha_controller_db_member_answers", "controller_id=0"] == 0
    assert found["ha_controller_db_member_answers", "controller_id=1"] == 1
    followers = page(Metrics(), status(member("0"), member("1")))
    assert not any(key[0] == "ha_controller_db_member_answers" for key in followers)


def test_gauges_with_unknown_values_are_omitted():
    found = page(Metrics(), status(**{"ready-seconds": None, "last-handover": None, "log-frames": None}))

    assert ("ha_controller_db_ready_seconds",) not in found
    assert ("ha_controller_db_log_frames",) not in found
    assert not any(key[0] == "ha_controller_db_last_handover_seconds" for key in found)


def test_exported_series_match_the_metrics_reference():
    load = Load({"data": DatabaseLoad(1, 0.1, 1, 0.1, 1, 1)})
    counted = Metrics(lambda: [DatabaseSize("data", 1, 2)], lambda: {"replica": 1}, lambda: load)
    document = status(member("1", leader=True), **{"write-locks": [{"database": "data", "seconds": 5}]})
    counted.databases["data"]
    counted.refused("epoch")
    found = {re.sub(r"_(bucket|count|sum)$", "", key[0]) for key in page(counted, document)}
    documented = set(re.findall(r"^\| `((?:juju|ha_controller)\w+)`", PAGE.read_text(), re.MULTILINE))

    # What is counted above this package has its own test.
    above = (
        "ha_controller_engine_",
        "ha_controller_backup_",
        "ha_controller_agents",
        "ha_controller_api_",
        "ha_controller_job_",
        "ha_controller_lease_",
        "ha_controller_machine",
        "ha_controller_models_",
        "ha_controller_workers_",
    )
    assert found == {name for name in documented if not name.startswith(above)}


def test_each_database_adds_six_load_series():
    load = Load({f"database-{n}": DatabaseLoad(1, 0.1, 1, 0.1, 1, 1) for n in range(1000)})

    assert len(page(Metrics(read_load=lambda: load), status())) == len(page(Metrics(), status())) + 6000


def test_measuring_a_request_takes_under_50_microseconds():
    """A read on the leader's machine takes 100 µs. The median keeps a busy machine from deciding the result."""
    space = Metrics().databases["data"]
    took: list[float] = []
    for _ in range(2000):
        started = time.perf_counter()
        with instruments.RequestMetrics(space) as request:
            request.attempt()
            request.answered()
        took.append(time.perf_counter() - started)

    assert sorted(took)[len(took) // 2] < 50e-6


def test_durations_are_written_with_their_unit():
    assert instruments._duration(0.0012345) == "1.234ms"
    assert instruments._duration(12.5) == "12.500s"
