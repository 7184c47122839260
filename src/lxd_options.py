"""Keeps controllerd's lxd.json in sync with the `lxd-*` options and the secret that holds the LXD credential."""

from __future__ import annotations

import msgspec
import ops

import paths
from controller.unit import lxd_settings
from controller.unit.lxd_settings import CREDENTIAL_KEYS, Invalid, LxdSettings
from dbaccessor.support import files

CREDENTIAL = "lxd-credential"


def sync(model: ops.Model) -> list[str]:
    """Write or delete the file, or leave it unchanged and return the problems with the options. Raises OSError."""
    path = paths.STATE_DIR / lxd_settings.FILE_NAME
    if not (url := _read_option(model, "lxd-url")):
        path.unlink(missing_ok=True)
        return []
    try:
        settings = LxdSettings(
            url, _read_option(model, "lxd-project"), _read_option(model, "lxd-image"), *_read_credential(model)
        )
        settings.check()
    except Invalid as error:
        return [str(error)]
    files.replace(path, msgspec.json.encode(settings))
    return []


def is_credential(model: ops.Model, secret: ops.Secret) -> bool:
    """Return whether the `lxd-credential` option refers to this secret."""
    return _read_option(model, CREDENTIAL).removeprefix("secret:").rpartition("/")[2] == secret.unique_identifier


def _read_option(model: ops.Model, name: str) -> str:
    return str(model.config.get(name, "")).strip()


def _read_credential(model: ops.Model) -> list[str]:
    if not (uri := _read_option(model, CREDENTIAL)):
        raise Invalid(f"lxd-url requires {CREDENTIAL}: set it to a secret that contains {', '.join(CREDENTIAL_KEYS)}")
    try:
        content = model.get_secret(id=uri).get_content(refresh=True)
    except ops.ModelError:  # Juju's versions disagree on the error for a secret that is missing, or not granted.
        remedy = f"juju grant-secret {uri} {model.app.name}; the unit will notice at its next hook"
        # The remedy comes first, because `juju status` truncates long messages.
        raise Invalid(f"{CREDENTIAL}: run {remedy} (the secret is missing or not granted)") from None
    if missing := [key for key in CREDENTIAL_KEYS if key not in content]:
        raise Invalid(f"{CREDENTIAL} is missing {', '.join(missing)}: pass all three keys to juju update-secret {uri}")
    return [content[key] for key in CREDENTIAL_KEYS]
