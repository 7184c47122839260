"""Takes the keys to an S3 bucket from the relation s3-credentials, and keeps them in a file that only root can read.

The charm s3-integrator offers this relation. Its newer versions give the keys as a Juju secret, the older ones in the
databag. A scheduled backup needs this file, because it runs without Juju.
"""

from __future__ import annotations

import base64
import binascii
import json
import ssl
import urllib.parse
from collections.abc import Mapping

import msgspec
import ops

import paths
from backup import s3
from dbaccessor import files

ENDPOINT = "s3-credentials"
_SECRET = "secret-extra"
_KEYS = ["access-key", "secret-key"]


class Incomplete(Exception):
    """The other application does not offer a bucket that can be used. The message says what is missing or wrong."""


def follow(charm: ops.CharmBase) -> str:
    """Write the relation's keys to the file. Return a note for the unit's status, "" if there is no problem.

    While the relation is incomplete, the file stays as it is.
    """
    relation = next(iter(charm.model.relations[ENDPOINT]), None)
    if relation is None or relation.app is None:
        paths.S3_ACCESS.unlink(missing_ok=True)
        return ""
    try:
        if charm.unit.is_leader() and "bucket" not in relation.data[charm.app]:
            # The interface requires the name of a bucket. s3-integrator uses its own bucket instead, if it has one.
            wanted = {"bucket": f"relation-{relation.id}", "requested-secrets": json.dumps(_KEYS), "lib-version": "1.0"}
            relation.data[charm.app].update(wanted)
        given = dict(relation.data[relation.app])
        if secret := given.get(_SECRET):
            given |= charm.model.get_secret(id=secret).get_content(refresh=True)
        access = parse(given)
    except (Incomplete, ops.ModelError, ops.SecretNotFoundError) as error:
        return f"no backups go to S3: {relation.app.name}: {error}"
    paths.S3_ACCESS.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    files.replace(paths.S3_ACCESS, msgspec.json.encode(access))
    return ""


def parse(given: Mapping[str, str]) -> s3.Access:
    """Return the access that these values describe. Raises Incomplete. Pure."""
    if missing := [name for name in ("bucket", *_KEYS) if not given.get(name)]:
        raise Incomplete(f"it has not given {', '.join(missing)} yet")
    endpoint = given.get("endpoint", "")
    url = urllib.parse.urlsplit(endpoint)
    if endpoint and not (url.scheme in ("http", "https") and url.netloc):
        raise Incomplete(f"its endpoint {endpoint!r} is no URL such as https://s3.example.com")
    return s3.Access(
        bucket=given["bucket"],
        access_key=given["access-key"],
        secret_key=given["secret-key"],
        endpoint=endpoint,
        region=given.get("region", ""),
        path=given.get("path", ""),
        by_host=given.get("s3-uri-style") == "host",
        ca=_certificates(given.get("tls-ca-chain", "")),
    )


def _certificates(text: str) -> str:
    """Return the certificates as PEM. `text` is one certificate or a JSON list. Each is PEM, or base64-encoded PEM."""
    try:
        entries = json.loads(text)
    except ValueError:
        entries = text
    found = []
    for entry in entries if isinstance(entries, list) else [entries]:
        try:
            pem = entry if "BEGIN CERTIFICATE" in entry else base64.b64decode(entry).decode()
            if pem:
                ssl.create_default_context(cadata=pem)
        except (TypeError, binascii.Error, UnicodeDecodeError, ssl.SSLError) as error:
            raise Incomplete("its tls-ca-chain is not a list of certificates") from error
        found.append(pem)
    return "\n".join(found)
