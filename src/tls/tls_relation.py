"""The relation `certificates`: what this unit asks of an outside authority, and what that authority has answered.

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
    """A certificate, with the request that it answers and the certificates of its authorities. All are PEM texts."""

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
    """All that the authority's application `app` has published. If its databag cannot be read, `problem` says why."""

    app: str
    signed: tuple[Signed, ...] = ()
    refusals: tuple[Refusal, ...] = ()
    problem: str = ""

    def to(self, request: str) -> Signed | None:
        """Return the certificate for this request, None if there is none."""
        return next((s for s in self.signed if _same(s.certificate_signing_request, request)), None)

    def refusal(self, request: str) -> str | None:
        """Return why there is no certificate for this request, if the authority has said so, in its words."""
        return next(
            (plain(r.error.message, MAX_REASON_CHARACTERS) for r in self.refusals if _same(r.csr, request)), None
        )


def read(charm: ops.CharmBase) -> Answers | None:
    """Return what the authority has published, or None if there is no relation."""
    relation = _relation(charm)
    if relation is None or relation.app is None:
        return None
    try:
        return parse(relation.app.name, relation.data[relation.app])
    except ops.ModelError as error:  # Juju 3.6 still lists a relation whose other side was removed by force.
        return Answers(relation.app.name, problem=f"the data published by {relation.app.name} cannot be read ({error})")


def root(charm: ops.CharmBase) -> str:
    """Return the certificates that an operator has added to those of the authority."""
    return str(charm.config.get(options.ROOT_CA, ""))


def parse(app: str, bag: Mapping[str, str]) -> Answers:
    """Return the answers in the databag of the application `app`. Pure."""
    try:
        return Answers(
            app,
            msgspec.json.decode(bag.get("certificates", "[]"), type=tuple[Signed, ...]),
            msgspec.json.decode(bag.get("request_errors", "[]"), type=tuple[Refusal, ...]),
        )
    except (msgspec.DecodeError, RecursionError) as error:
        return Answers(app, problem=f"the data published by {app} cannot be read ({error})")


def ask(charm: ops.CharmBase, request: str) -> None:
    """Publish this unit's only request. The authority drops the certificates for earlier requests."""
    if (relation := _relation(charm)) is None:
        return
    wanted = json.dumps([{"certificate_signing_request": request.strip(), "ca": False}])
    with contextlib.suppress(ops.ModelError):  # `read` reports a relation that Juju refuses.
        if relation.data[charm.unit].get(_REQUESTS) != wanted:
            relation.data[charm.unit][_REQUESTS] = wanted


def _relation(charm: ops.CharmBase) -> ops.Relation | None:
    return next(iter(charm.model.relations[ENDPOINT]), None)


def _same(one: str, other: str) -> bool:
    return one.split() == other.split()
