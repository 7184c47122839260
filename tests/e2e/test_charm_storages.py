"""An application is removed, and redeployed on its three storage volumes in every order."""

from __future__ import annotations

import itertools

import pytest

from clusters import charm_run
from clusters.charm_run import APP, ROOT
from localjuju.client import Client
from message_facts import has_facts

NEW = "second"


def write(client: Client, number: int, table: str) -> None:
    words = ["hactl", "sql", "--write", "--yes", f"CREATE TABLE IF NOT EXISTS kept_{table} AS SELECT '{table}' AS name"]
    client.wait(lambda _: client.exec(f"{APP}/{number}", words).returncode == 0, 60, f"the {table} write")


def remove_one_by_one(client: Client, newest: int) -> list[set[int]]:
    """One unit is lost while it is a member, the next one leaves, the last one goes with the application."""
    lost, leaving = (newest + 1) % 3, (newest + 2) % 3
    client.call("remove-unit", units=[f"{APP}/{lost}"], force=True, no_wait=True)
    client.wait(lambda status: has_members(status, 2), 120, "two members")
    write(client, newest, "second")
    client.call("remove-unit", units=[f"{APP}/{leaving}"])
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "one member")
    write(client, newest, "third")
    return [{newest}]


def stop_one(client: Client, newest: int) -> list[set[int]]:
    """No member can leave, because one is down. So any two storages are a majority."""
    client.call("run", unit=f"{APP}/{(newest + 1) % 3}", action="stop-service", deadline_seconds=70)
    write(client, newest, "second")
    write(client, newest, "third")
    return [set(pair) for pair in itertools.combinations(range(3), 2)]


def run(client: Client, advice: str) -> dict[str, str]:
    """Run the last `juju run` command in the advice, and return the action's results."""
    target, action, *words = advice.rpartition("juju run ")[2].split()
    params = dict(word.split("=") for word in words)
    done = client.call("run", unit=target, action=action, params=params, wait_seconds=90, deadline_seconds=100)
    assert done[target]["status"] == "completed", done
    return done[target]["results"]


def has_members(status, count: int) -> bool:
    messages = [unit["workload-status"].get("message", "") for unit in status["applications"][APP]["units"].values()]
    return len(messages) == count and all(f"{count}/{count} nodes" in message for message in messages)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=lambda order: "".join(map(str, order)))
@pytest.mark.parametrize(("ending", "newest"), [*((remove_one_by_one, n) for n in range(3)), (stop_one, 0)])
def test_redeploy_on_volumes_keeps_rows_or_names_the_missing_volume(client: Client, ending, newest, order):
    client.call("deploy", path=str(ROOT), name=APP, units=3, storage={"data": "lxd,1G"})
    client.wait(lambda status: charm_run.has_voters(status, 3), 120, "three voters")
    client.wait_settled(120)
    write(client, newest, "first")
    enough = ending(client, newest)
    client.call("remove-application", app=APP)
    client.wait(lambda status: APP not in status["applications"], 200, "the end of the application")

    for count, number in enumerate(order, 1):
        if count == 1:
            client.call("deploy", path=str(ROOT), name=NEW, attach_storage=[f"data/{number}"], deadline_seconds=60)
        else:
            client.call("add-unit", app=NEW, attach_storage=[f"data/{number}"])
        serves = any(storages <= set(order[:count]) for storages in enough)

        def is_settled(status, count=count, serves=serves) -> bool:
            shown = [unit["workload-status"] for unit in status["applications"][NEW]["units"].values()]
            if serves:
                return [one.get("current") for one in shown] == ["active"] * count
            missing = [f"data/{n}" for n in set.union(*enough) - set(order[:count])]
            asks = [one for one in shown if all(name in one.get("message", "") for name in missing)]
            return len(asks) == count and all(f"juju add-unit {NEW} --attach-storage" in a["message"] for a in asks)

        client.wait(is_settled, 150, "active units" if serves else "units that name the missing storage")
        for unit in range(count) if serves else ():
            found = client.exec(f"{NEW}/{unit}", ["hactl", "sql", "SELECT * FROM kept_first, kept_second, kept_third"])
            assert found.stdout.split()[-3:] == ["first", "second", "third"], found


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_command_in_the_status_recovers_another_clusters_volume(client: Client):
    unit = f"{APP}/2"

    def message(status) -> str:
        return status["applications"][APP]["units"][unit]["workload-status"].get("message", "")

    client.call("deploy", path=str(ROOT), name=APP, units=1, storage={"data": "lxd,1G"})
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "one voter")
    write(client, 0, "first")
    client.call("remove-unit", units=[f"{APP}/0"])
    client.wait(lambda status: not status["applications"][APP].get("units"), 120, "no unit")
    client.call("add-unit", app=APP)
    client.wait(lambda status: "accept-data-loss" in str(status), 120, "an empty cluster")
    client.call("add-unit", app=APP, attach_storage=["data/0"])
    advice = message(client.wait(lambda status: "may contain writes" in message(status), 120, "the advice"))

    dry_run = run(client, advice.partition("; for the lost data")[0])
    assert has_facts(dry_run["lost"], "/var/lib/ha-controller:", f"{APP}/1:")
    run(client, dry_run["next"])

    client.wait(lambda status: has_members(status, 2), 120, "two members")
    for number in (1, 2):
        write(client, number, f"later_{number}")
        assert (
            client.exec(f"{APP}/{number}", ["hactl", "sql", "SELECT * FROM kept_first"]).stdout.split()[-1] == "first"
        )


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("force", [False, True], ids=["it had left", "it was lost"])
def test_the_command_in_the_status_continues_with_an_outdated_volume(client: Client, force: bool):
    client.call("deploy", path=str(ROOT), name=APP, units=2, storage={"data": "lxd,1G"})
    client.wait(lambda status: charm_run.has_voters(status, 2), 120, "two voters")
    client.wait_settled(120)
    write(client, 0, "first")
    client.call("remove-unit", units=[f"{APP}/1"], force=force, no_wait=force)
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "one voter")
    client.call("remove-application", app=APP)
    client.wait(lambda status: APP not in status["applications"], 200, "the end of the application")
    client.call("deploy", path=str(ROOT), name=NEW, attach_storage=["data/1"], deadline_seconds=60)

    def workload() -> dict[str, str]:
        return client.units(NEW)[f"{NEW}/0"]["workload-status"]

    client.wait(lambda _: "if that storage is lost" in workload().get("message", ""), 120, "the advice")
    if command := run(client, workload()["message"]).get("next"):
        run(client, command)

    client.wait(lambda _: workload()["current"] == "active", 120, "an active unit")
    assert client.exec(f"{NEW}/0", ["hactl", "sql", "SELECT * FROM kept_first"]).stdout.split()[-1] == "first"
