"""Builds a `Status` from only those keys of the status document that a test cares about."""

from dbaccessor.status import Status
from dbaccessor.support import decoding


def typed(document):
    whole = {**document, "waits": [{"since": "", "reason": "", **wait} for wait in document.get("waits", ())]}
    if cluster := document.get("cluster"):
        members = [{"controller-id": "", **member} for member in cluster.get("members", ())]
        whole["cluster"] = {**cluster, "members": members}
    return decoding.convert(whole, Status)
