"""Keeps job-settings.json in sync with the `job-settings` and `job-secrets` options and the model's proxy settings."""

from __future__ import annotations

import os

import msgspec
import ops

import paths
from controller.unit import charm_settings
from controller.unit.charm_settings import CharmSettings
from dbaccessor.support import files
from jobs import settings

SECRETS = "job-secrets"


def sync(model: ops.Model) -> list[str]:
    """Write the file and return any problems with the options. Raises OSError.

    If an option is invalid, its previous values are kept.
    """
    try:
        previous = charm_settings.read(paths.STATE_DIR)
    except msgspec.DecodeError:
        previous = CharmSettings()
    values = previous.settings
    secrets = previous.secrets
    problems = []
    try:
        values = settings.parse(str(model.config.get(settings.OPTION, "")))
    except settings.Invalid as error:
        problems.append(str(error))
    try:
        secrets = _read_secrets(model)
    except settings.Invalid as error:
        problems.append(str(error))
    content = msgspec.json.encode(CharmSettings(values, secrets, settings.proxy(os.environ)), order="sorted")
    files.replace(paths.STATE_DIR / charm_settings.FILE_NAME, content)
    return problems


def is_for_jobs(model: ops.Model, secret: ops.Secret) -> bool:
    """Return whether the `job-secrets` option refers to this secret."""
    return str(model.config.get(SECRETS, "")).removeprefix("secret:").rpartition("/")[2] == secret.unique_identifier


def _read_secrets(model: ops.Model) -> dict[str, str]:
    if not (uri := str(model.config.get(SECRETS, ""))):
        return {}
    try:
        content = model.get_secret(id=uri).get_content(refresh=True)
    except ops.ModelError:  # Juju's versions disagree on the error for a secret that is missing, or not granted.
        raise settings.Invalid(
            # The remedy comes first, because `juju status` truncates long messages.
            f"{SECRETS}: run juju grant-secret {uri} {model.app.name}; the unit will notice at its next hook (the"
            " secret is missing or not granted); jobs keep their old secrets until then, or until you run juju config"
            f" {model.app.name} --reset {SECRETS}"
        ) from None
    return {key: settings.secret_text(key, value) for key, value in content.items()}
