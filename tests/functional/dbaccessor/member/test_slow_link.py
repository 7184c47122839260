"""A message that takes several election timeouts to arrive causes no election, and hides no failure of the leader."""

import pytest

from message_facts import has_facts
from system import private_network

pytestmark = pytest.mark.needs("tc")


def play(scenario, root, *numbers):
    program = "from scenarios import slow_link; slow_link.main()"
    output = private_network.run_isolated(program, scenario, root, *map(int, numbers))
    print(output)
    return output


def test_slow_entry_causes_a_warning_but_no_election(tmp_path):
    # The commit takes more than three seconds, even if one follower gets the whole link.
    output = play("large_entry", tmp_path, 10, 25)

    (warning,) = [line for line in output.splitlines() if "had to wait" in line]
    assert has_facts(warning, "10 MiB", "'main'", "lease-seconds")


@pytest.mark.long
@pytest.mark.parametrize(("mib", "mbit"), [(64, 100), (100, 1000)])
def test_very_large_entry_causes_no_election(tmp_path, mib, mbit):
    assert "degraded" not in play("large_entry", tmp_path, mib, mbit)


@pytest.mark.long
@pytest.mark.parametrize("missed", ["backlog", "snapshot"])
def test_leader_stays_while_its_last_follower_catches_up(tmp_path, missed):
    play("catching_up", tmp_path, missed == "snapshot")


@pytest.mark.long
@pytest.mark.parametrize("failure", ["killed", "frozen"])
def test_leader_that_fails_during_a_message_is_replaced(tmp_path, failure):
    play("lost_leader", tmp_path, failure == "frozen")


@pytest.mark.long
def test_leases_survive_a_transaction_within_the_documented_limit(tmp_path):
    play("leases_of_controllers", tmp_path, 14, 100)
