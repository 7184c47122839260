"""The parts of the bench that use `dbaccessor.connect` work, in one short round."""

import pytest
from bench import busyprogram
from bench.cluster import Cluster
from bench.drivers import application, comparison


@pytest.mark.long
def test_each_driver_reads_and_commits(tmp_path):
    found = {}

    with Cluster(tmp_path) as cluster:
        skipped = comparison.measure(lambda name, rate: found.setdefault(name, [rate]), cluster, tmp_path, 1, 0.2)

    drivers = [driver for driver in comparison.DRIVERS if not (skipped and "psycopg" in driver)]
    assert found.keys() == {comparison.name(work, driver) for work in comparison.WORK for driver in drivers}
    assert all(ratio["median"] > 0 for ratio in comparison.ratios(found).values())


@pytest.mark.long
@pytest.mark.timeout(300)
def test_an_application_is_timed_with_local_reads(tmp_path):
    found = {}

    application.measure(lambda name, rate: found.setdefault(name, [rate]), tmp_path, 1, 0.1)

    wanted = [application.name(s, work, application.LOCAL) for s in application.SETTINGS for work in application.WORK]
    assert all(found[name][0] > 0 for name in wanted)


@pytest.mark.long
def test_commits_are_timed_beside_busy_threads(tmp_path):
    found = {}

    busyprogram.measure(lambda name, ms: found.setdefault(name, [ms]), tmp_path, 1, 0.5)

    assert busyprogram.ratios(found)[busyprogram.RATIO]["median"] > 0
