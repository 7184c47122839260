"""The checker for migrations during reads detects each kind of anomaly."""

import pytest

from fault_run import migrations


def line(kind, at, generation, **changed):
    values = list(migrations.values_of(generation))
    return {"kind": kind, "began": at, "ended": at + 1, "names": [f"c{n}" for n in values], "values": values, **changed}


@pytest.mark.parametrize(
    ("other", "found"),
    [
        (line("shape", 10.5, 1), []),
        (line("shape", 12, 2), []),
        (line("shape", 12, 1), ["stale schema, instead of 2"]),
        (line("shape", 12, 1, names=["generation"], values=[1]), ["stale schema, instead of 2"]),
        (line("shape", 12, 2, names=["c1", "c2", "c3"]), ["mixed schemas"]),
        (line("shape", 12, 2, values=[-1, -1, -1]), ["mixed schemas"]),
        (line("shape", 12, 3), ["lost migration"]),
        (line("migration", 12, 2), ["lost migration"]),
    ],
)
def test_a_line_is_judged_against_an_acknowledged_migration(other, found):
    problems = migrations.problems([line("migration", 10, 2), other], last_generation=2)

    assert [problem.split(":")[0] for problem in problems] == found
