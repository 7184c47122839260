"""Parses the `job-settings` option, job secrets and the model's proxy settings into values for jobs. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import yaml

from dbaccessor.support.text import yaml_text

OPTION = "job-settings"
_MAX_CHARACTERS = 1 << 20
_FORMAT_HINT = "use the form {JOB: {KEY: VALUE}}"


class Invalid(Exception):
    """An option is invalid. The message gives the remedy and never quotes a value."""


def parse(text: str) -> dict[str, dict[str, str]]:
    """Return the settings by job and key. Values are kept as typed, including `no` and `010`. Raises Invalid."""
    if len(text) > _MAX_CHARACTERS:
        raise Invalid(f"option {OPTION} is longer than {_MAX_CHARACTERS >> 20} MiB; put large data in the job's wheel")
    try:
        document = yaml_text.compose(text, yaml.BaseLoader)
    except yaml_text.NotYaml as error:
        raise Invalid(f"option {OPTION} is {error}; {_FORMAT_HINT}") from None
    return {
        job: {key: _parse_scalar(value, f"{key} of {job}") for key, value in _iter_mapping(values, f"job {job}")}
        for job, values in _iter_mapping(document, "its value")
    }


def _iter_mapping(node: yaml.Node | None, description: str) -> Iterator[tuple[str, yaml.Node]]:
    if node is None or node.value == "":
        return
    if not isinstance(node, yaml.MappingNode):
        raise Invalid(f"option {OPTION}: {description} is not a mapping; {_FORMAT_HINT}")
    seen = set[str]()
    for key, value in node.value:
        name = _parse_scalar(key, f"a key in {description}")
        if name in seen:
            raise Invalid(f"option {OPTION}: {description} contains {name} twice; remove one")
        seen.add(name)
        yield name, value


def _parse_scalar(node: yaml.Node, description: str) -> str:
    if not isinstance(node, yaml.ScalarNode):
        raise Invalid(f"option {OPTION}: {description} is a list or a mapping; put it in quotes")
    try:
        # JSON encodes a character above U+FFFF as a surrogate pair, which PyYAML does not combine.
        return str(node.value).encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeError:
        raise Invalid(f"option {OPTION}: {description} contains an invalid Unicode escape; remove it") from None


def secret_text(key: str, value: str) -> str:
    """Return a Juju secret value. Raises Invalid if the file it came from was not UTF-8."""
    # Juju replaces every byte that is not valid UTF-8, and UTF-16 contains NULs.
    if "\0" in value or "\N{REPLACEMENT CHARACTER}" in value:
        raise Invalid(
            f"option job-secrets: {key} is not valid UTF-8; save its file as UTF-8 and run juju update-secret"
        )
    return value


def proxy(environment: Mapping[str, str]) -> dict[str, str]:
    """Return proxy environment variables from the model's `juju-*-proxy` settings, or else the legacy `*-proxy` ones.

    Each is set in both lower and upper case, because programs disagree on which they read.
    """
    for prefix in ("JUJU_CHARM_", ""):
        variables = {name: environment.get(prefix + name, "") for name in ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY")}
        if any(variables.values()):
            variables["NO_PROXY"] = environment.get(f"{prefix}NO_PROXY", "")
            return {variant: value for name, value in variables.items() if value for variant in (name.lower(), name)}
    return {}
