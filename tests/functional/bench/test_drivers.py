"""Runs one short round of the benchmarks that use `dbaccessor.connect`."""

import pytest

from bench import busy_program
from bench.bulk import catalogue, runs, tables
from bench.drivers import application, comparison, network, postgres, workloads
from plugins import capabilities


@pytest.mark.long
def test_each_driver_reads_and_commits(tmp_path):
    found = {}

    skipped = comparison.measure(lambda name, rate: found.setdefault(name, [rate]), tmp_path, 1, 0.2)

    drivers = [driver for driver in comparison.DRIVERS if not (skipped and "psycopg" in driver)]
    assert found.keys() == {comparison.name(work, driver) for work in comparison.WORK for driver in drivers}
    assert all(ratio["median"] > 0 for ratio in comparison.ratios(found).values())


def measure(folder, plan):
    """Return each measure's result, and the drivers that this machine has."""
    results = {}
    application.measure(results.__setitem__, folder, plan)
    return results, application.DRIVERS if postgres.available() is None else ["dbaccessor"]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_each_workload_is_timed_on_both_sides(tmp_path):
    plan = application.Plan(works=workloads.NAMES, round_trips_ms=[0], rounds=1, seconds=0.1)

    results, drivers = measure(tmp_path, plan)

    assert all(results[application.name(work, 0, driver)] > 0 for work in workloads.WORKLOADS for driver in drivers)
    assert all(results[application.name(work, 0, "sqlite3")] > 0 for work in workloads.ON_FILE)
    large = [result for name, result in results.items() if name.startswith(workloads.LARGE_TRANSACTION)]
    assert len(large) == 2 * len(drivers)
    assert min(large) > 0


@pytest.mark.long
@pytest.mark.timeout(300)
def test_callers_and_replication_of_both_sides_have_the_delay(tmp_path):
    if problem := network.available():
        capabilities.report_missing("a network with a delay", problem)
    round_trip_ms = 20
    fewest_round_trips = {"point read": 1, "remote point read": 1, "autocommit, 1 table": 2, "remote autocommit": 2}
    plan = application.Plan(works=list(fewest_round_trips), round_trips_ms=[round_trip_ms], rounds=1, seconds=0.3)

    results, drivers = measure(tmp_path, plan)

    assert round_trip_ms <= results[application.round_trip_name(round_trip_ms)] < 2 * round_trip_ms
    for work, round_trips in fewest_round_trips.items():
        for driver in drivers:
            taken_ms = 1000 / results[application.name(work, round_trip_ms, driver)]
            assert taken_ms >= round_trips * round_trip_ms, (work, driver)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_each_bulk_workload_has_the_right_result_and_a_row(tmp_path):
    values = {}
    plan = runs.Plan(works=list(catalogue.WORKLOADS), round_trips_ms=[0], scales=[1], rounds=1)

    runs.measure(lambda name, seconds: values.setdefault(name, [seconds]), tmp_path, plan)

    assert min(values.values()) > [0]
    assert [line.split(" | ")[0][2:] for line in tables.markdown(values, 0)][4:-1] == plan.works


@pytest.mark.long
def test_commits_are_timed_with_concurrent_busy_threads(tmp_path):
    found = {}

    busy_program.measure(lambda name, ms: found.setdefault(name, [ms]), tmp_path, 1, 0.5)

    assert busy_program.ratios(found)[busy_program.RATIO]["median"] > 0
