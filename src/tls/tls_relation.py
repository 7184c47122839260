"""Sends this unit's request to an external CA over the `certificates` relation, and reads the responses.

The interface is tls-certificates, version 1, which charms such as self-signed-certificates and vault offer. Its library
takes as long to load as the rest of a hook, so this module implements the interface itself.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from dataclasses import dataclass

import msgspec
import ops

import options
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

ENDPOINT = "certificates"
_REQUESTS = "certificate_signing_requests"


class Signed(msgspec.Struct, frozen=True):
    """An issued certificate, with its signing request and its CA certificates, all in PEM format."""

    certificate_signing_request: str
    certificate: str
    ca: str | None = None
    chain: tuple[str, ...] | str | None = None
    revoked: bool | None = None

    @property
    def authorities(self) -> tuple[str, ...]:
        return (*((self.chain,) if isinstance(self.chain, str) else self.chain or ()), self.ca or "")


class _Error(msgspec.Struct, frozen=True):
    message: str


class Refusal(msgspec.Struct, frozen=True):
    csr: str
    error: _Error


@dataclass(frozen=True)
class Answers:
    """The responses published by `app`, the CA's application. If its databag is unreadable, `problem` is the error."""

    app: str
    signed: tuple[Signed, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    problem: str = ""

    def certificate_for(self, request: str) -> Signed | None:
        """Return the certificate for this request, or None if there is none."""
        return next((s for s in self.signed if _is_same_pem(s.certificate_signing_request, request)), None)

    def refusal(self, request: str) -> str | None:
        """Return the CA's reason for rejecting this request, or None if it has not given one."""
        return next(
            (plain(r.error.message, MAX_REASON_CHARACTERS) for r in self.refusals if _is_same_pem(r.csr, request)), None
        )


def read(charm: ops.CharmBase) -> Answers | None:
    """Return the CA's responses, or None if there is no relation."""
    relation = _find_relation(charm)
    if relation is None or relation.app is None:
        return None
    try:
        return parse(relation.app.name, relation.data[relation.app])
    except ops.ModelError as error:  # Juju 3.6 still lists a relation whose other side was removed by force.
        return Answers(relation.app.name, problem=f"the data published by {relation.app.name} cannot be read ({error})")


def root(charm: ops.CharmBase) -> str:
    """Return the additional CA certificates that the operator has set in the `api-root-ca` option."""
    return str(charm.config.get(options.ROOT_CA, ""))


def parse(app: str, bag: Mapping[str, str]) -> Answers:
    """Parse the responses in the application databag of `app`. Pure."""
    try:
        return Answers(
            app,
            msgspec.json.decode(bag.get("certificates", "[]"), type=tuple[Signed, ...]),
            msgspec.json.decode(bag.get("request_errors", "[]"), type=tuple[Refusal, ...]),
        )
    except (msgspec.DecodeError, RecursionError) as error:
        return Answers(app, problem=f"the data published by {app} cannot be read ({error})")


def publish_request(charm: ops.CharmBase, request: str) -> None:
    """Publish this unit's only request. The CA drops the certificates for earlier requests."""
    if (relation := _find_relation(charm)) is None:
        return
    requests_json = json.dumps([{"certificate_signing_request": request.strip(), "ca": False}])
    with contextlib.suppress(ops.ModelError):  # `read` reports an inaccessible relation.
        if relation.data[charm.unit].get(_REQUESTS) != requests_json:
            relation.data[charm.unit][_REQUESTS] = requests_json


def _find_relation(charm: ops.CharmBase) -> ops.Relation | None:
    return next(iter(charm.model.relations[ENDPOINT]), None)


def _is_same_pem(one: str, other: str) -> bool:
    return one.split() == other.split()
