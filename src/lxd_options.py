"""Keeps controllerd's lxd.json in line with the options `lxd-…`, and with the secret that has the credential."""

from __future__ import annotations

import msgspec
import ops

import paths
from controller.unit import lxd_settings
from controller.unit.lxd_settings import CREDENTIAL_KEYS, Invalid, LxdSettings
from dbaccessor.support import files

CREDENTIAL = "lxd-credential"


def sync(model: ops.Model) -> list[str]:
    """Write or delete the file, and return the problems of the options. Bad ones change nothing. Raises OSError."""
    path = paths.STATE_DIR / lxd_settings.FILE_NAME
    if not (url := _option(model, "lxd-url")):
        path.unlink(missing_ok=True)
        return []
    try:
        settings = LxdSettings(url, _option(model, "lxd-project"), _option(model, "lxd-image"), *_credential(model))
        settings.check()
    except Invalid as error:
        return [str(error)]
    files.replace(path, msgspec.json.encode(settings))
    return []


def is_credential(model: ops.Model, secret: ops.Secret) -> bool:
    """Return whether the option `lxd-credential` names this secret."""
    return _option(model, CREDENTIAL).removeprefix("secret:").rpartition("/")[2] == secret.unique_identifier


def _option(model: ops.Model, name: str) -> str:
    return str(model.config.get(name, "")).strip()


def _credential(model: ops.Model) -> list[str]:
    if not (uri := _option(model, CREDENTIAL)):
        raise Invalid(f"lxd-url requires {CREDENTIAL}: set it to a secret that contains {', '.join(CREDENTIAL_KEYS)}")
    try:
        content = model.get_secret(id=uri).get_content(refresh=True)
    except ops.ModelError:  # Juju's versions disagree on the error for a secret that is missing, or not granted.
        remedy = f"juju grant-secret {uri} {model.app.name}; the unit will notice at its next hook"
        # The remedy comes first, because `juju status` cuts a long message.
        raise Invalid(f"{CREDENTIAL}: run {remedy} (the secret is missing or not granted)") from None
    if missing := [key for key in CREDENTIAL_KEYS if key not in content]:
        raise Invalid(f"{CREDENTIAL} is missing {', '.join(missing)}: pass all three keys to juju update-secret {uri}")
    return [content[key] for key in CREDENTIAL_KEYS]
