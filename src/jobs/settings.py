"""The option `job-settings` and the model's proxy -> the values that jobs get. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

import yaml

from dbaccessor.support.text import reader, yaml_text

OPTION = "job-settings"
_REPLACED = "\N{REPLACEMENT CHARACTER}"
_FORM = "use the form {JOB: {KEY: VALUE}}"


class Invalid(Exception):
    """An option cannot be used. The message names the remedy, and quotes no value."""


def parse(text: str) -> dict[str, dict[str, str]]:
    """Return the settings by job and key. Each value is the text as typed: `no` and `010` stay. Raises Invalid."""
    try:
        with yaml_text.safe_errors():
            document = yaml.compose(text, yaml.BaseLoader)
    except yaml_text.NotYaml as error:
        raise Invalid(f"option {OPTION} is {error}; {_FORM}") from None
    return {
        job: {key: _text(value, f"{key} of {job}") for key, value in _entries(values, f"job {job}")}
        for job, values in _entries(document, "its value")
    }


def _entries(node: yaml.Node | None, what: str) -> Iterator[tuple[str, yaml.Node]]:
    if node is None or node.value == "":
        return
    if not isinstance(node, yaml.MappingNode):
        raise Invalid(f"option {OPTION}: {what} is not a mapping; {_FORM}")
    seen = set[str]()
    for key, value in node.value:
        name = _text(key, f"a key in {what}")
        if name in seen:
            raise Invalid(f"option {OPTION}: {what} contains {name} twice; remove one")
        seen.add(name)
        yield name, value


def _text(node: yaml.Node, what: str) -> str:
    if not isinstance(node, yaml.ScalarNode):
        raise Invalid(f"option {OPTION}: {what} is a list or a mapping; put it in quotes")
    try:
        # JSON writes a character above U+FFFF as two escapes, which PyYAML leaves apart.
        return str(node.value).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeError:
        raise Invalid(f"option {OPTION}: {what} contains an invalid Unicode escape; remove it") from None


def secret_text(key: str, value: str) -> str:
    """Return a value of the Juju secret as hactl would read it from the same file. Raises Invalid.

    Juju replaces each byte that is not UTF-8, such as the two that begin a file of PowerShell in UTF-16.
    """
    if "\0" not in value and _REPLACED not in value:
        return value
    with contextlib.suppress(UnicodeError, reader.Unreadable):
        text = reader.decode(value.removeprefix(2 * _REPLACED).encode("ascii"), key)
        if "\0" in value and text.isascii():
            return text
    raise Invalid(f"option job-secrets: {key} is not valid UTF-8; save its file as UTF-8 and run juju update-secret")


def proxy(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables for the model's `juju-http-proxy` and its siblings, or else for the older `http-proxy`.

    Each comes in lower and upper case, because programs disagree on which they read.
    """
    for prefix in ("JUJU_CHARM_", ""):
        found = {name: environment.get(prefix + name, "") for name in ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY")}
        if any(found.values()):
            found["NO_PROXY"] = environment.get(f"{prefix}NO_PROXY", "")
            return {spelled: value for name, value in found.items() if value for spelled in (name.lower(), name)}
    return {}
