"""A message that takes several election timeouts to arrive causes no election, and hides no failure of the leader."""

import pytest

from system import private_network

pytestmark = pytest.mark.needs("tc")


def play(scenario, root, *numbers, **options):
    program = "from scenarios import slow_link; slow_link.main()"
    output = private_network.run_isolated(program, scenario, root, *map(int, numbers), **options)
    print(output)
    return output


def test_slow_entry_causes_no_election(tmp_path):
    # This is too small to be split, and takes more than two seconds even if one follower gets the whole link.
    play("large_entry", tmp_path, 3, 10)


@pytest.mark.long
@pytest.mark.parametrize(("mib", "mbit"), [(64, 100), (100, 1000)])
def test_very_large_transaction_causes_no_election(tmp_path, mib, mbit):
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
@pytest.mark.timeout(600)
@pytest.mark.parametrize("mbit", [100, 1000])
def test_leases_survive_a_transaction_at_the_limit(tmp_path, mbit):
    play("leases_of_controllers", tmp_path, 480, mbit, timeout_seconds=540)
