"""Validates action parameters against the commonly used parts of the actions.yaml schema. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import yaml

_TYPES: dict[str, tuple[type, ...]] = {
    "string": (str,),
    "integer": (int,),
    "number": (int, float),
    "boolean": (bool,),
    "object": (dict,),
    "array": (list,),
}


class BadParameters(Exception):
    """The action does not exist, or does not accept these parameters."""


def parameters(
    actions: Mapping[str, Mapping[str, Any]], name: str, given: Mapping[str, Any], *, typed: bool = False
) -> dict[str, Any]:
    """Return the typed parameters, with defaults. Raises BadParameters.

    Unless `typed` is set, the values are strings to be converted, and a key such as `a.b` creates a nested map.
    """
    if name not in actions:
        raise BadParameters(f'action "{name}" not defined; known: {", ".join(sorted(actions)) or "none"}')
    spec = actions[name] or {}
    properties: Mapping[str, Any] = spec.get("params") or {}
    values: dict[str, Any] = {k: p["default"] for k, p in properties.items() if "default" in p}
    if typed:
        values |= given
        given = {}
    for key, text in given.items():
        *path, last = key.split(".")
        inner = values
        for step in path:
            inner = inner.setdefault(step, {})
        kind = (properties.get(key) or {}).get("type")
        inner[last] = text if kind == "string" else yaml.safe_load(text)
    _check(name, spec, properties, values)
    return values


def _check(name: str, spec: Mapping[str, Any], properties: Mapping[str, Any], values: Mapping[str, Any]) -> None:
    missing = [key for key in spec.get("required", []) if key not in values]
    if missing:
        raise BadParameters(f"action {name} needs {', '.join(missing)}")
    unknown = sorted(set(values) - set(properties))
    if unknown and spec.get("additionalProperties", True) is False:
        raise BadParameters(f"action {name} does not take {', '.join(unknown)}")
    for key, value in values.items():
        rule = properties.get(key) or {}
        types = _TYPES.get(rule.get("type", ""))
        has_wrong_type = types and (not isinstance(value, types) or (isinstance(value, bool) and bool not in types))
        if has_wrong_type:
            raise BadParameters(f"{key} must be {rule['type']}, got {value!r}")
        if "enum" in rule and value not in rule["enum"]:
            raise BadParameters(f"{key} must be one of {', '.join(map(str, rule['enum']))}, got {value!r}")
