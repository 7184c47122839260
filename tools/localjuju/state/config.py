"""Parses an application's options by the types in config.yaml, and adds the defaults. No I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any


class BadOption(Exception):
    """An option is unknown, or its value has the wrong type."""


def parse(options: Mapping[str, Mapping[str, Any]], key: str, value: str) -> Any:
    """Return the typed value of an option that was given as text. Raises BadOption."""
    if key not in options:
        raise BadOption(f'unknown option "{key}"')
    kind = options[key].get("type", "string")
    try:
        match kind:
            case "int":
                return int(value)
            case "float":
                return float(value)
            case "boolean":
                return {"true": True, "false": False}[value.lower()]
            case "secret":
                if not value.startswith("secret:"):
                    raise ValueError
                return value
            case _:
                return value
    except (ValueError, KeyError):
        raise BadOption(f'option "{key}" expected {kind}, got {value!r}') from None


def kept(options: Mapping[str, Mapping[str, Any]], settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that carry over to a charm with these options: those with the same name and type."""
    compatible = {}
    for key, value in settings.items():
        with contextlib.suppress(BadOption):
            if type(parse(options, key, str(value))) is type(value):
                compatible[key] = value
    return compatible


def effective(options: Mapping[str, Mapping[str, Any]], settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options as config-get shows them: settings, or else defaults. Options with neither are left out."""
    values = {key: settings.get(key, spec.get("default")) for key, spec in options.items()}
    return {key: value for key, value in values.items() if value is not None}
