"""Cross-signs the external CA that issues the API certificates with the cluster's CA. Runs on the leader unit.

Clients that connect by address trust only the cluster's CA. A *link* is a certificate that the cluster's CA signs for
the external CA (`dbaccessor.network.tls.signing.link_to`), which makes those clients accept the external CA's
certificates too. A unit therefore uses an external certificate only after the leader has published its link.

The link must be for the external root. OpenSSL follows only the first matching issuer, so with a link for an
intermediate CA, either the clients that trust the cluster's CA or those that trust the root would reject the chain.
"""

from __future__ import annotations

import logging

import msgspec
import ops

from tls import tls_relation
from tls.certificates import Link, PublishedCertificates, digest

logger = logging.getLogger(__name__)


def add(charm: ops.CharmBase, pki: PublishedCertificates) -> PublishedCertificates:
    """Return `pki` with a `Link` for each certificate in the relation, signed by the cluster's current CA."""
    answers = tls_relation.read(charm)
    if answers is not None and answers.problem:
        return pki  # The units still serve the certificates that they have.
    external = {digest(s.certificate): s for s in (answers.signed if answers is not None else ()) if not s.revoked}
    links = {key: link for key, link in pki.links.items() if key in external}
    unlinked = external.keys() - {
        k for k, link in links.items() if link.authority == pki.authority and link.permits_intermediates
    }
    if unlinked:
        # Imported lazily because they load the cryptography package, which most hooks don't need.
        from controller.api import external_ca
        from dbaccessor.network.tls import signing
        from tls import certificate_secret

        try:
            authority = certificate_secret.Vault(charm.model).authority()
        except certificate_secret.Refused as error:
            logger.warning("leader: cannot cross-sign the CA of the API certificates: %s", error)
            authority = None
        # Sign only with the CA that `pki` names. If the secret still holds an older one, leave it to the next hook.
        if authority is not None and authority.id == pki.authority:
            for key in unlinked:
                try:
                    chain = external_ca.chain(
                        external[key].certificate, (*external[key].authorities, tls_relation.root(charm))
                    )
                    link_certificate = signing.link_to(authority, chain.root, chain.certificate, *chain.between)
                except (ValueError, TypeError) as error:  # The unit that requested this certificate reports it.
                    logger.debug("leader: cannot cross-sign a CA: %s", error)
                    continue
                links[key] = Link(link_certificate, authority.id, permits_intermediates=True)
    return msgspec.structs.replace(pki, links=dict(sorted(links.items())))
