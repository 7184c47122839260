"""Another charm uses the API through the `controller` relation while units are added and removed."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from clusters import charm_run, pulse_run
from localjuju.client import Client
from system.typed_commands import Terminal, commands

CHARM = Path(__file__).parents[2] / "docs" / "examples" / "model-count"
UNIT = "counter/0"


def count(client: Client, expected: str) -> dict[str, Any]:
    """Let the application log in until its status or message contains this, and return the outcome."""
    done: dict[str, Any] = {}

    def is_so() -> bool:
        done.clear()
        done.update(client.call("run", unit=UNIT, action="count-models", deadline_seconds=70)[UNIT])
        return expected in f"{done['status']}: {done.get('message')}"

    pulse_run.until(is_so, 60, f"an outcome with {expected!r}")
    return done


def endpoints(client: Client) -> set[str]:
    """Return the addresses that the application has been told."""
    (relation,) = client.call("show-unit", unit=UNIT)[UNIT]["relation-info"]
    return set(json.loads(relation["application-data"].get("api-endpoints", "[]")))


def units(client: Client) -> dict[str, str]:
    """Return the units of the controllers by the address at which the API is."""
    return {f"{unit['public-address']}:17070": name for name, unit in client.units(charm_run.APP).items()}


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.long
def test_a_related_application_logs_in_until_the_relation_is_removed(client: Client, tmp_path: Path):
    shutil.copytree(CHARM, tmp_path / "charm")
    shutil.copytree(charm_run.ROOT / "lib", tmp_path / "charm" / "lib")
    client.call("deploy", path=str(charm_run.ROOT), name=charm_run.APP, units=3)
    client.call("deploy", path=str(tmp_path / "charm"), name="counter")
    Terminal(client, tmp_path).type(*commands("use-the-api", "From another application"))
    client.wait(lambda status: charm_run.has_voters(status, 3), 120, "three voters")
    pulse_run.until(lambda: endpoints(client) == set(units(client)), 60, "the addresses of all units")
    first = count(client, "completed")["results"]
    assert first["models"] == "1"

    # The controller that answered is lost, and another unit is added.
    client.call("remove-unit", units=[units(client)[first["controller"]]], force=True, no_wait=True)
    client.call("add-unit", app=charm_run.APP)
    assert count(client, "completed")["results"]["controller"] != first["controller"]
    pulse_run.until(
        lambda: len(units(client)) == 3 and endpoints(client) == set(units(client)), 120, "the new unit's address"
    )
    assert first["controller"] not in endpoints(client)

    # The password is neither in a databag nor in a log.
    accounts = yaml.safe_load(client.exec(UNIT, ["cat", "/var/lib/model-count/accounts.yaml"]).stdout)
    shown = [client.call("show-unit", unit=unit) for unit in (UNIT, *units(client).values())]
    shown.append(client.call("debug-log", level="TRACE"))
    assert accounts["controllers"]["controller"]["password"] not in json.dumps(shown)

    client.call("remove-relation", first="counter", second=charm_run.APP)
    count(client, "invalid entity name or password")
    users = charm_run.hactl(client, next(iter(units(client).values())), "users", "--format", "json")
    assert [user["name"] for user in json.loads(users.stdout)["users"]] == ["admin"]
