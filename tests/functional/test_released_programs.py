"""Programs see the same behaviour as on the previous release, and their work costs no more.

The programs are in `programs.compared`. tests/golden/released-differences.txt has the accepted differences.
"""

import re
import statistics
from pathlib import Path

import pytest

from samples import job_files, releases
from scenarios import compared_versions

pytestmark = list(releases.BUILDING)

ACCEPTED = Path(__file__).parents[1] / "golden" / "released-differences.txt"
OPTIONS = {"plain": {}, "autocommit": {"autocommit": True}, "stand-in": {"like_sqlite3": True}}
BESIDE = ["beside plain"]
BOTH = [*BESIDE, "related plain"]
EACH_KIND = [*BOTH, "beside stand-in", "related autocommit"]
WAYS = {
    "statements": EACH_KIND,
    "callbacks": EACH_KIND,
    "threads": BOTH,
    "coroutines": BOTH,
    "redirects": BOTH,
    "crowds": ["related plain"],
    "exits": BESIDE,
    "timeouts": BESIDE,
    "laptops": BESIDE,
    "failovers": BESIDE,
}


@pytest.fixture(scope="module")
def libraries():
    with job_files.open_folder() as root:
        releases.unpack(releases.COMMITS[releases.PREVIOUS], root, "lib")
        yield {"released": root / "lib", "today": releases.ROOT / "lib"}


def agrees(today, released):
    """Compare the current best round with a typical released one, because a busy machine inflates some rounds."""
    if isinstance(today, dict):
        return min(today["counts"]) <= statistics.median(released["counts"]) + today["slack"]
    return today == released


def check(facts):
    """Fail on every difference that is not accepted. `facts` has each version's observations."""
    lines = [line.split(" | ") for line in ACCEPTED.read_text().splitlines() if line and not line.startswith("#")]
    found = []
    assert facts["today"]
    for key in sorted(set().union(*facts.values())):
        seen = {version: noted.get(key) for version, noted in facts.items()}
        is_accepted = any(re.search(pattern, key) for pattern, _reason in lines)
        if not (is_accepted or agrees(seen["today"], seen["released"])):
            found += [key, *(f"    {version}: {fact}" for version, fact in seen.items())]
    if found:
        pytest.fail("\n".join(found), pytrace=False)


@pytest.mark.parametrize("module", WAYS)
def test_programs_see_what_they_saw_on_the_release(libraries, tmp_path_factory, module):
    facts = {version: {} for version in libraries}

    for version, library in libraries.items():
        with compared_versions.Members(tmp_path_factory.mktemp(module), library) as members:
            for place, kind in map(str.split, WAYS[module]):
                noted = members.run(module, place, OPTIONS[kind])
                facts[version] |= {f"{place} {kind} {key}": fact for key, fact in noted.items()}

    check(facts)
    if module == "timeouts":  # A worker that failed on both versions would also compare equal.
        assert [fact for key, fact in facts["today"].items() if key.endswith("exit status")] == ["0"]


def test_jobs_see_what_they_saw_on_the_release(libraries):
    check({version: compared_versions.run_jobs(library) for version, library in libraries.items()})
