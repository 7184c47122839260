"""Typical mistakes in options and in other charms' databags neither fail a hook nor expose a key."""

from __future__ import annotations

import dataclasses
import json
import random

import pytest
from ops import testing

from backup import s3, s3_relation
from charms.signer.src.companyca import CompanyCA, pem
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, relation, state

COMPANY = CompanyCA("department", above=CompanyCA())
KEYS = {"access-key": "AKIAIOSFODNN7EXAMPLE", "secret-key": "wJalrXUtnFEMI/K7MDENG"}
BUCKET = {"bucket": "backups", "endpoint": "https://s3.example.com:9000", "region": "eu-west-1", "path": "a/b", **KEYS}
BUCKET |= {"attributes": '["x-amz-acl=private"]', "storage-class": "STANDARD", "s3-uri-style": "host", "version": "1"}
BUCKET |= {"tls-ca-chain": json.dumps([pem(COMPANY.certificate)]), "secret-extra": ""}
OPTIONS = {"log-level": "info", "backup-schedule": "03:30", "pause-after-unit-refresh": "first", "juju-mgmt-space": ""}
OPTIONS |= {"api-hostnames": "api.example.com", "api-root-ca": pem(COMPANY.certificate)}


def slip(rng: random.Random, text: str) -> str:
    at = rng.randrange(len(text) + 1)
    return rng.choice(
        [
            text[:at],
            text[:at] + text[at + 1 :],
            text[:at] + rng.choice(" \n\t\"'\\[]{}:/.,=%\u2013\u00a0\ufeff") + text[at:],
            rng.choice([f'"{text}"', f"<{text}>", f" {text}\r\n", text.upper(), text * 2, text.replace("\n", " ")]),
            rng.choice(["", "null", "[]", "{}", "0", "[1]", "[" * 5000, "secret:nonsense", "x" * 5000]),
        ]
    )


def with_slips(rng: random.Random, values: dict) -> dict:
    wrong = rng.sample(sorted(values), min(len(values), rng.randint(1, 2)))
    return {name: slip(rng, str(value)) if name in wrong else value for name, value in values.items()}


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 20))])
def test_typos_fail_no_hook_and_show_no_key(machine: Machine, seed: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(
        s3.Bucket, "check_permissions", lambda *_: None
    )  # boto3 checks the settings, but sends nothing.
    rng, endpoints = random.Random(seed), (s3_relation.ENDPOINT, "certificates", "metrics-endpoint", "cos-agent")
    given = state(relation(FOUNDED, OWN), "10.0.0.4/24")
    others = {testing.Relation(name, remote_app_name=name.split("-")[0]) for name in (*endpoints, "controller")}
    given = dataclasses.replace(given, relations={*given.relations, *others}, secrets={SECRET})
    machine.controllerd.serve()
    machine.controllerd.status["api-addresses"] = ["10.0.0.4"]

    with machine.controllerd:
        given = machine.run(machine.context.on.update_status(), given)
        for _ in range(12):
            (asked,) = json.loads(
                given.get_relations("certificates")[0].local_unit_data["certificate_signing_requests"]
            )
            signed = COMPANY.sign(asked["certificate_signing_request"])
            answer = {
                "certificates": json.dumps([rng.choice([signed, with_slips(rng, signed)])]),
                "request_errors": "[]",
            }
            bags = {
                s3_relation.ENDPOINT: with_slips(rng, BUCKET),
                "certificates": rng.choice([answer, with_slips(rng, answer)]),
            }
            relations = {
                dataclasses.replace(r, remote_app_data={k: v for k, v in bags.get(r.endpoint, answer).items() if v})
                if isinstance(r, testing.Relation)
                else r
                for r in given.relations
            }
            given = dataclasses.replace(given, relations=relations, config=with_slips(rng, OPTIONS))
            changed = given.get_relations(s3_relation.ENDPOINT)[0]
            given = machine.run(machine.context.on.relation_changed(changed, remote_unit=0), given)

            shown = f"{given.unit_status.message} {machine.context.juju_log}"
            assert not any(key in shown for key in KEYS.values())
