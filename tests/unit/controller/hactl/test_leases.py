"""hactl leases: the lines for a list of leases."""

from __future__ import annotations

import json
from typing import Any

from controller.hactl.verbs import leases
from controller.unit import control_client


def lease(name: str, holder: str = "1", **changes: Any) -> dict[str, Any]:
    return {
        "namespace": "singular-controller",
        "model": name,
        "name": name,
        "holder": holder,
        "token": "1.2",
        "since": 1795514000,
        "duration-seconds": 5.0,
        "late-renewals": 0,
    } | changes


def parsed(*rows: dict[str, Any], **changes: Any) -> leases.Leases:
    return control_client.decoded(json.dumps({"holder": "0", "leases": rows, **changes}).encode(), leases.Leases)


def test_leases_are_listed_by_model_name():
    found = parsed(lease("u-2") | {"late-renewals": 3}, lease("set"), lease("u-1", holder=""))

    assert list(leases.lines(found, {"u-1": "one", "u-2": "two"}, "set")) == [
        "FOR            NAMESPACE            HOLDER  TOKEN  SINCE                LATE RENEWALS",
        "(controllers)  singular-controller  1       1.2    2026-11-24 09:53:20  0",
        "one            singular-controller  free    1.2    2026-11-24 09:53:20  0",
        "two            singular-controller  1       1.2    2026-11-24 09:53:20  3",
    ]


def test_lease_of_a_deleted_model_is_shown_only_while_held():
    found = parsed(lease("gone", holder=""), lease("going", holder="2"), problem="no leader")

    assert [line.split()[:1] for line in leases.lines(found, {"u": "one"}, "set")] == [
        ["FOR"],
        ["going"],
        [],
        ["showing"],
    ]


def test_free_lease_is_shown_if_its_model_may_exist():
    found = parsed(lease("sweeper", holder="", namespace="plugin", model="u"))

    for models in ({"u": "one"}, {}):
        assert list(leases.lines(found, models, "set"))[1].split()[:3] == ["sweeper", "plugin", "free"]
