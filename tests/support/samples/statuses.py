"""Builds a `Status` from only those keys of the status document that a test cares about."""

import msgspec

from dbaccessor.status import Status, Wait
from dbaccessor.support import decoding


def typed(document):
    whole = {**document, "waits": [{"since": "", "reason": "", **wait} for wait in document.get("waits", ())]}
    if cluster := document.get("cluster"):
        members = [{"controller-id": "", **member} for member in cluster.get("members", ())]
        whole["cluster"] = {**cluster, "members": members}
    return decoding.convert(whole, Status)


def wait(topic, problem):
    """Return an entry of `waits`."""
    return msgspec.to_builtins(Wait.of(topic, problem, ""))


def verdict(problem, *others):
    """Return the keys of the cluster section that report a main problem, which may be None, and others."""
    return {
        "problem": problem.text if problem else "",
        "advice": "; ".join(filter(None, [problem and problem.remedy, *map(str, others)])),
        "problems": msgspec.to_builtins([p for p in (problem, *others) if p]),
    }
