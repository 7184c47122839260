"""The parts of the bench that use `dbaccessor.connect` work, in one short round."""

import pytest

from bench import busy_program
from bench.drivers import application, comparison, workloads


@pytest.mark.long
def test_each_driver_reads_and_commits(tmp_path):
    found = {}

    skipped = comparison.measure(lambda name, rate: found.setdefault(name, [rate]), tmp_path, 1, 0.2)

    drivers = [driver for driver in comparison.DRIVERS if not (skipped and "psycopg" in driver)]
    assert found.keys() == {comparison.name(work, driver) for work in comparison.WORK for driver in drivers}
    assert all(ratio["median"] > 0 for ratio in comparison.ratios(found).values())


@pytest.mark.long
@pytest.mark.timeout(300)
def test_each_workload_is_timed_on_both_sides(tmp_path):
    found = {}

    skipped = application.measure(lambda name, rate: found.setdefault(name, [rate]), tmp_path, 1, 0.1)

    drivers = ["dbaccessor"] if skipped else application.DRIVERS
    wanted = [application.name(work, driver) for work in workloads.WORKLOADS for driver in drivers]
    assert all(found[name][0] > 0 for name in wanted)


@pytest.mark.long
def test_commits_are_timed_beside_busy_threads(tmp_path):
    found = {}

    busy_program.measure(lambda name, ms: found.setdefault(name, [ms]), tmp_path, 1, 0.5)

    assert busy_program.ratios(found)[busy_program.RATIO]["median"] > 0
