"""Parses and edits the text of agent.conf, format 2.0. Pure.

The format is Juju's, and this module only knows some of its keys. An edit therefore replaces only the lines of the
affected keys, and preserves all other bytes.

Juju's format has no keys for two things, so they are stored in the `values` map: the newest epoch that the agent has
seen, and which addresses belong to the same controller. The agent needs this grouping to dial all controllers equally
often.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import yaml

from controller.api import epoch, scopes
from controller.api.scopes import HostPort
from dbaccessor.epoch import Epoch
from dbaccessor.support.text import yaml_text

FILE_NAME = "agent.conf"
FORMAT = (2, 0)

GROUPS = "api-address-groups"
EPOCH = "controller-epoch"

# The remedy when an agent cannot use its file. `new_file_for` replaces NUMBER with the machine's number.
ENROL = "run `hactl enrol-machine NUMBER` on a controller and save its output as this machine's agent.conf"

_STRING_KEYS = ("tag", "controller", "model", "nonce", "cacert", "apipassword", "oldpassword")
_FIRST_LINE = re.compile(r"# format (\d+)\.(\d+)[ \t]*\r?(?:\n|\Z)")
_TAG = re.compile(r"(?:machine|controller|model|unit|application)-[A-Za-z0-9][A-Za-z0-9/-]*")


class BadAgentConf(Exception):
    """The agent.conf cannot be used or changed. The message is one sentence without secrets. Nothing was changed."""


@dataclass(frozen=True)
class AgentConf:
    """A parsed agent.conf. `text` is the whole file. The other fields hold its values, with "" for a missing key."""

    text: str = field(repr=False)
    apiaddresses: tuple[HostPort, ...]
    values: Mapping[str, str] = field(repr=False)
    _entries: Mapping[str, _Entry] = field(repr=False, compare=False)
    tag: str
    controller: str
    model: str
    nonce: str
    cacert: str = field(repr=False)
    apipassword: str = field(repr=False)
    oldpassword: str = field(repr=False)

    @property
    def controllers(self) -> tuple[tuple[HostPort, ...], ...]:
        """The addresses, grouped by controller. Without a valid grouping, each address counts as one controller."""
        sizes = [int(s) for s in self.values.get(GROUPS, "").split(",") if s.isascii() and s.isdigit()]
        if sum(sizes) != len(self.apiaddresses) or 0 in sizes:
            # Another program has changed `apiaddresses`, but has not updated the group sizes in `values`.
            return tuple((address,) for address in self.apiaddresses)
        ends = [sum(sizes[: n + 1]) for n in range(len(sizes))]
        return tuple(self.apiaddresses[end - size : end] for end, size in zip(ends, sizes, strict=True))

    @property
    def epoch(self) -> Epoch | None:
        return epoch.parse(self.values.get(EPOCH, ""))


def parse(text: str) -> AgentConf:
    """Parse the text of an agent.conf. Raises BadAgentConf."""
    return _from_entries(text, _entries(text))


def _from_entries(text: str, entries: Mapping[str, _Entry]) -> AgentConf:
    strings = {key: _scalar_text(entries[key].value, key) if key in entries else "" for key in _STRING_KEYS}
    pairs = _collection_items(entries, "values", yaml.MappingNode, "mapping of keys to values")
    values = {_scalar_text(name, "values"): _scalar_text(value, "values") for name, value in pairs}
    conf = AgentConf(text, _parse_addresses(entries), values, entries, **strings)
    if not conf.tag:
        raise BadAgentConf("missing tag: the file does not identify an agent")
    for key, tag in (("tag", conf.tag), ("controller", conf.controller), ("model", conf.model)):
        if tag and not _TAG.fullmatch(tag):
            raise BadAgentConf(f"{key}: {tag!r} is not a valid tag")
    return conf


def new(
    tag: str,
    *,
    cacert: str,
    oldpassword: str,
    controllers: Iterable[Sequence[HostPort]],
    controller: str = "",
    model: str = "",
    epoch: Epoch | None = None,
) -> AgentConf:
    """Return an agent's first agent.conf. At its first login, the agent replaces `oldpassword`. Raises BadAgentConf."""
    tags = {"tag": tag, "controller": controller, "model": model}
    text = "# format 2.0\n" + "".join(_dump(key, value) for key, value in tags.items() if value)
    conf = with_servers(with_authorities(parse(text), cacert), controllers)
    conf = with_passwords(conf, "", oldpassword)
    return conf if epoch is None else with_epoch(conf, epoch)


def new_file_for(conf: AgentConf) -> str:
    """Return instructions for the operator on how to give this agent a new agent.conf."""
    number = conf.tag.removeprefix("machine-")
    if number == conf.tag:
        return f"give {conf.tag} a new {FILE_NAME}"
    model = f" --model {conf.model.removeprefix('model-')}" if conf.model else ""
    return ENROL.replace("NUMBER", f"{number}{model}")


def with_servers(conf: AgentConf, controllers: Iterable[Sequence[HostPort]]) -> AgentConf:
    """Return the file with these addresses. If nothing changes, return `conf` itself.

    `controllers` has one sequence of addresses for each controller. If two controllers have the same address, for
    example on a bridge, only the first of them keeps it. Raises BadAgentConf if there is no address.
    """
    groups = _deduplicate(controllers)
    if not groups:
        raise BadAgentConf(f"the new controller list for {conf.tag} has no addresses; keeping the old list")
    if has_servers(conf, groups):
        return conf
    sizes = ",".join(str(len(group)) for group in groups)
    addresses = [str(address) for group in groups for address in group]
    return _with_changes(conf, {"apiaddresses": addresses, "values": {**conf.values, GROUPS: sizes}})


def has_servers(conf: AgentConf, controllers: Iterable[Sequence[HostPort]]) -> bool:
    """Return whether the file has exactly these controllers with these addresses, in any order."""
    return frozenset(map(frozenset, _deduplicate(controllers))) == frozenset(map(frozenset, conf.controllers))


def _deduplicate(controllers: Iterable[Sequence[HostPort]]) -> tuple[tuple[HostPort, ...], ...]:
    owners: dict[HostPort, int] = {}
    for number, group in enumerate(controllers):
        for address in group:
            owners.setdefault(address, number)
    return tuple(tuple(a for a in owners if owners[a] == number) for number in sorted(set(owners.values())))


def with_passwords(conf: AgentConf, password: str, old: str) -> AgentConf:
    """Return `conf` with both passwords set. The agent falls back to `old` if `password` is rejected."""
    if (conf.apipassword, conf.oldpassword) == (password, old):
        return conf
    return _with_changes(conf, {"apipassword": password, "oldpassword": old})


def with_epoch(conf: AgentConf, newest: Epoch) -> AgentConf:
    if conf.epoch == newest:
        return conf
    return _with_changes(conf, {"values": {**conf.values, EPOCH: epoch.render(newest)}})


def with_authorities(conf: AgentConf, cacert: str) -> AgentConf:
    """Return `conf` trusting only these CA certificates. Raises BadAgentConf if `cacert` is empty."""
    if not cacert.strip():
        raise BadAgentConf(f"the new CA certificate list for {conf.tag} is empty; keeping the old certificates")
    if conf.cacert.strip() == cacert.strip():
        return conf
    return _with_changes(conf, {"cacert": cacert})


# PyYAML's C loader is ten times as fast as its Python loader, but crashes on deeply nested input. The Python loader
# therefore parses the file from disk, and the C loader only parses the edited text in `_with_changes`. Fall back to the
# Python classes if PyYAML was built without its C code.
_FAST_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_FAST_DUMPER = getattr(yaml, "CSafeDumper", yaml.SafeDumper)


@dataclass(frozen=True)
class _Entry:
    """A top-level key: where its lines begin and end, and its value as a YAML node."""

    start: int
    end: int
    value: yaml.Node


def _entries(text: str, loader: Any = yaml.SafeLoader) -> dict[str, _Entry]:
    header = _FIRST_LINE.match(text)
    if header is None:
        raise BadAgentConf("the first line is not `# format 2.0`")
    version = (int(header[1]), int(header[2]))
    if version > FORMAT:
        raise BadAgentConf(f"format {header[1]}.{header[2]} is newer than the supported format 2.0: upgrade agentd")
    if version < FORMAT:
        raise BadAgentConf(f"format {header[1]}.{header[2]} is older than the supported format 2.0")
    root = _compose(text, loader)
    if not isinstance(root, yaml.MappingNode) or root.flow_style:
        raise BadAgentConf("expected a mapping with one key per line")
    starts = [key.start_mark.index for key, _ in root.value]
    entries: dict[str, _Entry] = {}
    for (key, value), start, end in zip(root.value, starts, [*starts[1:], len(text)], strict=True):
        if not isinstance(key, yaml.ScalarNode):
            raise BadAgentConf(f"a key on line {key.start_mark.line + 1} is not a string")
        if key.value in entries:
            raise BadAgentConf(f"{key.value} appears twice")
        entries[key.value] = _Entry(start, start + len(_without_trailing_comments(text[start:end])), value)
    return entries


def _compose(text: str, loader: Any) -> yaml.Node | None:
    try:
        return yaml_text.compose(text, loader)
    except yaml_text.NotYaml as error:
        raise BadAgentConf(str(error)) from None


def _without_trailing_comments(lines: str) -> str:
    remaining = lines.splitlines(keepends=True)
    while len(remaining) > 1 and (not remaining[-1].strip() or remaining[-1].startswith(("#", "..."))):
        remaining.pop()
    return "".join(remaining)


def _scalar_text(node: yaml.Node, key: str) -> str:
    """Return a scalar's text as it is in the file, because YAML would turn a password of digits into a number."""
    if not isinstance(node, yaml.ScalarNode):
        raise BadAgentConf(f"{key} is not a string")
    return "" if node.tag == "tag:yaml.org,2002:null" else str(node.value)


def _collection_items(
    entries: Mapping[str, _Entry], key: str, kind: type[yaml.CollectionNode], description: str
) -> list[Any]:
    node = entries[key].value if key in entries else None
    if node is None or (isinstance(node, yaml.ScalarNode) and not _scalar_text(node, key)):
        return []
    if not isinstance(node, kind):
        raise BadAgentConf(f"{key} is not a {description}")
    return list(node.value)


def _parse_addresses(entries: Mapping[str, _Entry]) -> tuple[HostPort, ...]:
    items = _collection_items(entries, "apiaddresses", yaml.SequenceNode, "list")
    try:
        return tuple(dict.fromkeys(scopes.host_port(_scalar_text(item, "apiaddresses")) for item in items))
    except ValueError as error:
        raise BadAgentConf(f"apiaddresses: {error}") from error


def _with_changes(conf: AgentConf, changes: Mapping[str, Any]) -> AgentConf:
    """Replace the lines of these keys, or add them at the end. Raises BadAgentConf if another key would change too."""
    text = conf.text
    before = conf._entries
    end = max(entry.end for entry in before.values())
    if not text[:end].endswith("\n"):  # Some editors leave out the last line break.
        text += "\n"
        before = _entries(text)
        end += 1
    lines = {key: _dump(key, value) for key, value in changes.items()}
    text = text[:end] + "".join(lines[key] for key in lines if key not in before) + text[end:]
    # Go from the last key to the first, so that the positions of the remaining keys stay valid.
    for key in sorted(lines.keys() & before.keys(), key=lambda k: before[k].start, reverse=True):
        text = text[: before[key].start] + lines[key] + text[before[key].end :]
    after: Mapping[str, _Entry] = {}
    with contextlib.suppress(BadAgentConf):  # The new text may be invalid: an alias may have lost its anchor.
        after = _entries(text, _FAST_LOADER)
    if not _is_exact_edit(after, before, "".join(lines.values())):
        raise BadAgentConf(
            f"cannot change {', '.join(changes)} without affecting other keys: remove the YAML aliases from the file"
        )
    return _from_entries(text, after)


def _is_exact_edit(after: Mapping[str, _Entry], before: Mapping[str, _Entry], changes: str) -> bool:
    """Return whether `after` equals `before` with `changes` (lines of YAML) applied, and differs in nothing else."""
    changed_entries = _entries(f"# format 2.0\n{changes}", _FAST_LOADER)
    expected = {key: entry.value for key, entry in (*before.items(), *changed_entries.items())}
    return list(after) == list(expected) and all(_nodes_equal(after[key].value, expected[key]) for key in expected)


def _nodes_equal(one: yaml.Node, other: yaml.Node) -> bool:
    if isinstance(one, yaml.ScalarNode) and isinstance(other, yaml.ScalarNode):
        return (one.tag, one.value) == (other.tag, other.value)
    return yaml.serialize(one, Dumper=_FAST_DUMPER) == yaml.serialize(other, Dumper=_FAST_DUMPER)


class _Dumper(_FAST_DUMPER):  # type: ignore[misc,valid-type]
    """Quotes every string, so that no YAML reader mistakes it for a number or a date."""


def _represent_quoted(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="|" if "\n" in text else '"')


_Dumper.add_representer(str, _represent_quoted)


def _dump(key: str, value: Any) -> str:
    """Return the lines of one top-level key. The key has no quotes, as in Juju's own files."""
    dumped: str = yaml.dump({key: value}, Dumper=_Dumper, default_flow_style=False, sort_keys=False, width=4096)
    return key + dumped.removeprefix(f'"{key}"')
