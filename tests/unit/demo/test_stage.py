"""demo.stage: the writer outside learns the address of every unit."""

import json

import pytest
from rich.console import Console

from demo import stage, telling


def test_an_outdated_map_of_the_same_size_is_read_again(monkeypatch: pytest.MonkeyPatch):
    databag = {}
    answers = {
        "status": {"applications": {stage.APP: {"units": {"controller/1": {"public-address": "10.77.0.11"}}}}},
        "show-unit": {"controller/1": {"relation-info": [{"endpoint": "db-cluster", "application-data": databag}]}},
        "enter": {"pid": 2},
    }
    sent = []
    monkeypatch.setattr(stage.Client, "call", lambda _, verb, **__: answers[verb])
    monkeypatch.setattr(stage.Stage, "outsider", lambda *_, **facts: sent.append(facts["map"]))
    run = stage.Stage(telling.Plain(Console()))
    maps = [{"0": "10.77.0.10"}, {"1": "10.77.0.11"}]

    for published in maps:
        databag["db-bind-addresses"] = json.dumps(published)
        run.units()

    assert sent == maps
