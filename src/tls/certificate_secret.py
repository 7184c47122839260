"""Stores the CA key in a Juju secret, so that whichever unit is the leader can sign certificates."""

from __future__ import annotations

import contextlib
import datetime
import logging
from collections.abc import Collection, Mapping

import msgspec
import ops

from dbaccessor.network.tls import signing
from dbaccessor.network.tls.signing import Authority
from tls import certificates
from tls.certificates import CertificateRequest, PublishedCertificates

logger = logging.getLogger(__name__)

LABEL = "certificate-authority"


class Refused(Exception):
    """Juju denied this unit access to the secret. The message includes Juju's reason."""


class Vault:
    """The Juju secret that holds the CA key. It may have been created by any previous leader unit.

    Other units see new content only after this hook has succeeded.
    """

    def __init__(self, model: ops.Model) -> None:
        self._model = model

    def authority(self) -> Authority | None:
        """Return the CA from the secret, or None if there is none. Raises Refused."""
        try:
            return self._read()
        except ops.ModelError as error:
            raise _to_refused(error) from error

    def issue(
        self,
        pki: PublishedCertificates,
        units: Mapping[str, CertificateRequest | None],
        departed: Collection[str],
        now: datetime.datetime,
    ) -> tuple[PublishedCertificates, list[str]]:
        """Sign the certificates that are due, using the CA from the secret.

        Return the new `PublishedCertificates`, and the problems that prevented signing. Raises Refused.
        """
        try:
            return self._issue(pki, units, departed, now)
        except ops.ModelError as error:
            raise _to_refused(error) from error

    def _issue(
        self,
        pki: PublishedCertificates,
        units: Mapping[str, CertificateRequest | None],
        departed: Collection[str],
        now: datetime.datetime,
    ) -> tuple[PublishedCertificates, list[str]]:
        """Implement `issue`. Raises ops.ModelError if Juju denies access to the secret."""
        stored_authority = self._read()
        if stored_authority is None and pki.authority:
            logger.warning("the secret of CA %s is missing: creating a new CA", pki.authority)
        try:
            new_pki, authority, problems = certificates.issue(pki, stored_authority, units, departed, now)
        except signing.BadClock as error:
            return pki, [str(error)]
        if authority != stored_authority:
            logger.info("CA %s now signs the certificates", authority.id)
            new_pki = msgspec.structs.replace(new_pki, secret=self._write(authority) or pki.secret)
        return new_pki, problems

    def _read(self) -> Authority | None:
        """Return the CA from the secret, or None if there is none. Raises ops.ModelError."""
        try:
            secret = self._model.get_secret(label=LABEL)
            # Track the newest revision: Juju cannot remove an old revision, with its old key, while a unit tracks it.
            return Authority.parse(secret.get_content(refresh=True))
        except ops.SecretNotFoundError:
            return None
        except (KeyError, ValueError) as error:
            # Log only the class of the error, because its text may contain the key.
            logger.warning("secret %s cannot be read (%s): creating a new CA", LABEL, type(error).__name__)
            return None

    def _write(self, authority: Authority) -> str:
        """Store this CA in the secret, and return the secret's id."""
        if (secret := self._find()) is None:
            secret = self._model.app.add_secret(
                authority.dump(), label=LABEL, description="The key that signs the controllers' certificates"
            )
            return secret.id or ""
        secret.set_content(authority.dump())
        return secret.get_info().id

    def _find(self) -> ops.Secret | None:
        """Return the secret even if it has no content, or None if it does not exist. Raises ops.ModelError."""
        with contextlib.suppress(ops.SecretNotFoundError):
            return self._model.get_secret(label=LABEL)
        # `get_secret` also fails if the content is gone, and Juju 4.0.12 deletes the content of all secrets in a model
        # when it removes the owner of any one of them. The secret itself remains, so its label cannot be reused.
        secret = ops.Secret(self._model._backend, label=LABEL)
        try:
            secret.get_info()
        except ops.SecretNotFoundError:
            return None
        return secret


def _to_refused(error: ops.ModelError) -> Refused:
    reason = " ".join(str(error).split()) or "not found"
    return Refused(f"secret {LABEL}: {reason}; check its owner with `juju secrets`")


def track_newest_revision(event: ops.SecretChangedEvent) -> None:
    """Track the secret's newest revision, so that Juju can remove the one that this unit read as the leader."""
    if event.secret.label == LABEL:
        try:
            event.secret.get_content(refresh=True)
        except ops.ModelError as error:
            logger.info(
                "this unit can no longer read secret %s and is not tracking any of its revisions: %s", LABEL, error
            )


def forget_old_revision(event: ops.SecretRemoveEvent) -> None:
    """Remove a secret revision that no unit tracks any more, because it contains the key of a replaced CA.

    Only the leader may remove revisions. If this unit no longer leads, the revision stays.
    """
    if event.secret.label != LABEL:
        return
    try:
        event.remove_revision()
    except ops.ModelError as error:
        logger.warning("cannot remove revision %d of secret %s: %s", event.revision, LABEL, error)
    else:
        logger.info("removed revision %d of secret %s", event.revision, LABEL)
