"""Lets the leader link an outside authority, which issues the API's certificates, to the cluster's own authority.

Clients that dial an address know only the cluster's authority. A link is a certificate that the cluster's authority
signs for the outside authority (`dbaccessor.network.tls.signing.link_to`). With the link, these clients also accept the
outside authority's certificates. So a unit uses an outside certificate only after the leader has published its link.
"""

from __future__ import annotations

import logging

import msgspec
import ops

from tls import tls_relation
from tls.certificates import Link, PublishedCertificates, digest

logger = logging.getLogger(__name__)


def add(charm: ops.CharmBase, pki: PublishedCertificates) -> PublishedCertificates:
    """Return `pki` with a `Link` for each certificate in the relation, signed by the cluster's current authority."""
    answers = tls_relation.read(charm)
    if answers is not None and answers.problem:
        return pki  # The units still serve the certificates that they have.
    wanted = {digest(s.certificate): s for s in (answers.signed if answers is not None else ()) if not s.revoked}
    links = {key: link for key, link in pki.links.items() if key in wanted}
    due = wanted.keys() - {
        k for k, link in links.items() if link.authority == pki.authority and link.permits_intermediates
    }
    if due:
        # Import them only here: they load the cryptography package, which most hooks do not need.
        from controller.api import external_ca
        from dbaccessor.network.tls import signing
        from tls import certificate_secret

        try:
            authority = certificate_secret.Vault(charm.model).authority()
        except certificate_secret.Refused as error:
            logger.warning("leader: cannot cross-sign the CA of the API certificates: %s", error)
            authority = None
        # Sign only with the authority that `pki` names. If the secret still has an older one, the next hook signs.
        if authority is not None and authority.id == pki.authority:
            for key in due:
                try:
                    chain = external_ca.chain(
                        wanted[key].certificate, (*wanted[key].authorities, tls_relation.root(charm))
                    )
                    signed = signing.link_to(authority, chain.root, chain.certificate, *chain.between)
                except (ValueError, TypeError) as error:  # The unit that requested this certificate reports it.
                    logger.debug("leader: cannot cross-sign a CA: %s", error)
                    continue
                links[key] = Link(signed, authority.id, permits_intermediates=True)
    return msgspec.structs.replace(pki, links=dict(sorted(links.items())))
