"""Members and writers report stalled commits, the probes keep passing, and stopping the leader ends the stall."""

import pytest

from samples import releases
from system import private_network

pytestmark = [pytest.mark.needs("tc"), pytest.mark.long]


def play(*arguments):
    output = private_network.run_isolated("from scenarios import stalls; stalls.main()", *arguments)
    print(output)
    return output


@pytest.fixture(params=["checkout", *releases.SUPPORTED])
def leader_library(request, tmp_path):
    if request.param == "checkout":
        return ""
    releases.unpack(releases.COMMITS[request.param], tmp_path, "lib")
    return tmp_path / "lib"


def test_members_report_a_stall_behind_the_leaders_slow_link(tmp_path, leader_library):
    play("slow_leader", tmp_path, leader_library)


def test_followers_report_a_stall_without_the_leaders_responses(tmp_path):
    play("leader_without_responses", tmp_path)


def test_single_slow_follower_is_not_a_stall(tmp_path, leader_library):
    play("slow_follower", tmp_path, leader_library)


def test_hanging_log_is_a_stall_but_an_open_transaction_is_not(tmp_path):
    play("hanging_log", tmp_path)


@pytest.mark.parametrize(("how", "mbit"), [("killed", 10), ("killed", 1), ("stopped", 10), ("stopped", 1)])
def test_leader_sends_nothing_after_its_exit_and_is_replaced(tmp_path, how, mbit):
    if "early election" in play("ended_leader", tmp_path, how, mbit):
        assert mbit == 1
        pytest.skip("the link was so slow that the followers replaced the leader first")
