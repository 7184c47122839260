"""libdqlite's own tests pass on the patched source. HA_CONTROLLER_LIBDQLITE_TESTS=REGEX selects some by name."""

import collections
import os
import re
import subprocess
from pathlib import Path

import pytest
from engine import recipe, toolchain

from system import libdqlite_tests

PATTERN = os.environ.get("HA_CONTROLLER_LIBDQLITE_TESTS", "")
SECONDS = 180
# A test that is expected to fail may do so by hanging.
HANGING_SECONDS = 10
# These tests expect what the named patch has changed, so they must fail.
PINNED_BY_PATCH = {
    # They change the members before the leader's first commit.
    "0023-change-members-only-after-a-commit-in-the-term.patch": """
        membership/addNonVoting membership/addVoting membership/removeVoting
        raft_add/busy raft_add/committed raft_add/duplicateId
        raft_assign/alreadyHasRole raft_assign/changeRequestAlreadyInProgress raft_assign/demoteLeader
        raft_assign/demoteLeaderToSpare raft_assign/demoteToStandBy raft_assign/promoteToStandBy
        raft_assign/promoteUpToDate raft_assign/unknownId
        raft_remove/badId raft_remove/committed raft_remove/inProgress raft_remove/self
        raft_remove/selfThreeNodeClusterReplicate raft_transfer/afterDemotion replication/skipIdle
    """,
    # They expect a node to go on after a failed write.
    "0031-stop-after-a-failed-write.patch": """
        replication/diskWriteFailure replication/failPersistBarrier replication/failPersistBarrierFollower
        replication/receiveSameWithPendingSend
    """,
    # It expects a stale segment to stay on disk.
    "0032-load-a-log-after-an-interrupted-change.patch": "load/closedSegmentWithEntriesBehindSnapshot",
    # It expects a column's name in the place of the error's message.
    "0062-report-a-lack-of-memory-during-a-query.patch": "concurrency/delete/read_empty",
    # It expects a query to go on after its connection has closed.
    "0063-end-the-statement-of-a-client-that-has-left.patch": "concurrency/delete/read_statement",
    # They allow only as many turns of the loop, or as much simulated time, as compiling on the loop takes.
    "0065-compile-statements-in-the-thread-pool.patch": """
        concurrency/delete/ignored concurrency/delete/single_connection concurrency/delete/write_statement
        concurrency/exec/busy_wait_transaction concurrency/exec/busy_wait_transaction_dropped concurrency/query/tx
        conn/exec/result conn/exec/success conn/prepare/success conn/query/one
        gateway/exec_sql/autovacuum_full gateway/query_sql/invalid gateway/query_sql/nonemptyTail
    """,
}
PINNING_A_FAULT = {name for names in PINNED_BY_PATCH.values() for name in names.split()}


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("program", libdqlite_tests.PROGRAMS)
def test_only_tests_that_depend_on_a_patched_bug_fail(program, tmp_path):
    file = libdqlite_tests.build(program)

    results = {
        name: libdqlite_tests.run(file, name, tmp_path, HANGING_SECONDS if name in PINNING_A_FAULT else SECONDS)
        for name in libdqlite_tests.names(file)
        if re.search(PATTERN, name)
    }

    if not results:
        assert PATTERN, f"{program} lists no test"
        pytest.skip(f"no name has a match of {PATTERN}")
    print(program, dict(collections.Counter(result.outcome for result in results.values())))
    wrong = [
        f"{name} has {result.outcome}:\n{result.output[-1500:]}"
        for name, result in results.items()
        if (result.outcome == "failed") != (name in PINNING_A_FAULT)
    ]
    if wrong:
        pytest.fail("\n\n".join(wrong), pytrace=False)


def test_a_batch_is_freed_once_and_after_its_last_request(tmp_path):
    libdqlite, dependencies = recipe.build_parts()
    objects = [file for part in (libdqlite, *dependencies) for file in part.glob("*.o")]
    flags = ["-D_GNU_SOURCE", "-fsanitize=address", *recipe.libdqlite_flags(dependencies)]
    source = Path(__file__).with_name("shared_batch.c")
    toolchain.run(libdqlite, *toolchain.compiler(), *flags, "-o", tmp_path / "program", source, *objects, "-lm")

    done = subprocess.run([tmp_path / "program"], capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr


def test_each_test_that_depends_on_a_bug_names_its_patch():
    patches = {path.name for path in (Path(__file__).parents[2] / "engine/patches").rglob("*.patch")}

    assert set(PINNED_BY_PATCH) <= patches
