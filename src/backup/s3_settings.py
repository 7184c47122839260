"""Builds the settings for a bucket from s3-integrator's relation data and the model's proxy settings. Pure."""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import json
import re
import ssl
from collections.abc import Mapping

import msgspec

_ENDPOINT = re.compile(r"(?:(https?)://)?([\w.-]+|\[[0-9a-f:]+\])(:[0-9]{1,5})?(/[\w./-]*)?", re.ASCII | re.IGNORECASE)
_AWS_GLOBAL_ENDPOINT = re.compile(r"https://s3(-external-1)?\.amazonaws\.com\.?(:443)?")
_AWS_REGION = re.compile(r"([a-z]+-){2,}[0-9]+")


class Access(msgspec.Struct, frozen=True, rename="kebab"):
    """The settings for a bucket.

    `ca` contains the certificates to trust, in PEM format. `headers` are sent with each upload. `problem` is the reason
    why nothing can be uploaded, if any.
    """

    bucket: str = ""
    access_key: str = ""
    secret_key: str = ""
    endpoint: str = ""
    region: str = ""
    path: str = ""
    by_host: bool = False
    ca: str = ""
    headers: dict[str, str] = {}
    proxy: str = ""
    problem: str = ""

    def __repr__(self) -> str:
        return f"Access(bucket={self.bucket!r})"  # A log must never show the keys.

    @property
    def folder(self) -> str:
        """The key prefix for all files. It is normalized, because some servers rename keys with `//` or `./`."""
        return "".join(f"{part}/" for part in self.path.split("/") if part not in ("", "."))


def parse(published: Mapping[str, str], environment: Mapping[str, str]) -> Access:
    """Parse the relation data. Raises ValueError with a message that names the setting but never quotes its value."""
    settings = {name: value.strip() for name, value in published.items()}
    if missing := [name for name in ("bucket", "access-key", "secret-key") if not settings.get(name)]:
        raise ValueError(f"it has not provided {', '.join(missing)} yet")
    for name in ("bucket", "access-key", "secret-key", "region"):
        if not re.fullmatch("[!-~]*", settings.get(name, "")):
            raise ValueError(f"its {name} contains a space or a non-ASCII character")
    bucket = settings["bucket"].removeprefix("s3://").strip("/")
    region = settings.get("region", "")
    url = _ENDPOINT.fullmatch(settings.get("endpoint") or f"s3.{region or 'us-east-1'}.amazonaws.com")
    if url is None:
        raise ValueError("its endpoint is not a valid URL, such as https://s3.example.com")
    scheme = (url[1] or "https").lower()
    host = url[2].lower()
    host = host.removeprefix(f"{bucket}.") if host.startswith(f"{bucket}.s3.") else host
    endpoint = f"{scheme}://{host}{url[3] or ''}{(url[4] or '').rstrip('/').removesuffix(f'/{bucket}')}"
    if _AWS_GLOBAL_ENDPOINT.fullmatch(endpoint) and settings.get("endpoint"):
        # This host serves only us-east-1, and boto3 follows a redirect to another region only without an endpoint.
        # It then derives the host from the region, so a placeholder such as `default` must not reach it.
        endpoint = ""
        region = region if _AWS_REGION.fullmatch(region) else ""
    headers = [
        re.fullmatch(r"\s*([\w-]+)\s*[=:]\s*([ -~]*?)\s*", entry) for entry in _parse_list(settings, "attributes", ",")
    ]
    if None in headers:
        raise ValueError("its attributes are not a list of HEADER=VALUE pairs")
    storage_class_header = (
        {"x-amz-storage-class": settings["storage-class"].upper()} if settings.get("storage-class") else {}
    )
    return Access(
        bucket,
        settings["access-key"],
        settings["secret-key"],
        endpoint if settings.get("endpoint") else "",
        region,
        settings.get("path", ""),
        by_host=settings.get("s3-uri-style", "").lower() in ("host", "virtual"),
        ca="\n".join(map(_parse_certificates, _parse_list(settings, "tls-ca-chain", "\0"))),
        headers={match[1].lower(): match[2] for match in headers if match} | storage_class_header,
        proxy=_choose_proxy(scheme, host.strip("[]"), environment),
    )


def _parse_list(settings: Mapping[str, str], name: str, separator: str) -> list[str]:
    """Parse a setting that is either a JSON list or a string of separated entries."""
    try:
        entries = json.loads(settings.get(name, ""))
    except (ValueError, RecursionError):
        entries = settings.get(name, "").split(separator)
    return [str(entry) for entry in (entries if isinstance(entries, list) else [entries]) if entry]


def _parse_certificates(text: str) -> str:
    try:
        pem = text if "BEGIN CERTIFICATE" in text else base64.b64decode(text).decode()
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except (ValueError, TypeError, ssl.SSLError) as error:
        raise ValueError("its tls-ca-chain is not a list of certificates") from error
    return pem


def _choose_proxy(scheme: str, host: str, environment: Mapping[str, str]) -> str:
    """Return the proxy for this host from the model's `juju-*-proxy` settings, or else the legacy `*-proxy` ones."""
    prefix = "JUJU_CHARM_" if environment.get(f"JUJU_CHARM_{scheme.upper()}_PROXY") else ""
    for entry in environment.get(f"{prefix}NO_PROXY", "").lower().replace(",", " ").split():
        with contextlib.suppress(ValueError):
            if ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False):
                return ""
        if entry == "*" or f".{host}".endswith(f".{entry.lstrip('*.')}"):
            return ""
    return environment.get(f"{prefix}{scheme.upper()}_PROXY", "")
