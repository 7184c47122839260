"""Parses and renders a client's controllers.yaml and accounts.yaml, and orders the addresses to dial. Pure.

The formats are those of Juju's own client, so python-libjuju can read the files. Unknown keys are kept, because another
version or another program may need them.
"""

from __future__ import annotations

from typing import Any

import msgspec
import yaml
from msgspec.structs import replace

from controller.api import scopes
from controller.api.messages import Servers
from controller.api.scopes import Scope
from dbaccessor.epoch import Epoch
from dbaccessor.support import decoding
from dbaccessor.support.text import yaml_text

_MAX_ENDPOINTS = 100
_NO_EPOCH = Epoch(0, "")


class BadStore(ValueError):
    """A file in the store has invalid content. The message is one sentence."""


class Entry(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True):
    """The client's record of one cluster. The first endpoint is the one used by the latest successful login."""

    uuid: str
    api_endpoints: tuple[str, ...] = ()
    ca_cert: str = ""
    epoch: Epoch = _NO_EPOCH
    extra: dict[str, Any] = {}


class Account(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True):
    """The client's user at one cluster. If there is no password, the client must ask for it."""

    user: str
    password: str = ""
    last_known_access: str = ""
    extra: dict[str, Any] = {}


class Content[T: msgspec.Struct](msgspec.Struct, frozen=True):
    """The content of one file: an Entry or an Account for each controller, by the controller's name.

    `current` is the controller that commands use by default. Only controllers.yaml has it.
    """

    entries: dict[str, T] = {}
    current: str = ""
    extra: dict[str, Any] = {}


def parse[T: msgspec.Struct](text: str, kind: type[T]) -> Content[T]:
    """Parse the text of a file, which may be empty. Raises BadStore."""
    try:
        document = yaml_text.load(text)
    except yaml_text.NotYaml as error:
        raise BadStore(f"it is {error}") from None
    top_level = {} if document is None else document
    if not isinstance(top_level, dict) or not all(isinstance(key, str) for key in top_level):
        raise BadStore("the top level is not a mapping")
    controllers = top_level.pop("controllers", None)
    current = top_level.pop("current-controller", "")
    if not isinstance(controllers, dict | None):
        raise BadStore("controllers is not a mapping")
    entries = {name: _parse_entry(name, value, kind) for name, value in (controllers or {}).items()}
    return Content(entries, current if isinstance(current, str) else "", top_level)


def _parse_entry[T: msgspec.Struct](name: object, value: object, kind: type[T]) -> T:
    if not isinstance(name, str) or not isinstance(value, dict):
        raise BadStore(f"the entry for controller {name!r} is not a mapping")
    field_names = {field.encode_name for field in msgspec.structs.fields(kind)} - {"extra"}
    # Juju writes null for a value that it does not know. Drop such keys, so that the defaults apply.
    details = {k: v for k, v in value.items() if k in field_names and v is not None}
    extra = {k: v for k, v in value.items() if k not in field_names}
    try:
        return decoding.convert({**details, "extra": extra}, kind)
    except msgspec.ValidationError as error:
        raise BadStore(f"controller {name}: {error}") from error


def render(content: Content[Any]) -> str:
    controllers = {}
    for name, entry in sorted(content.entries.items()):
        fields = msgspec.to_builtins(entry)
        extra = fields.pop("extra", {})
        controllers[name] = {**fields, **extra}
    current = {"current-controller": content.current} if content.current else {}
    document = {"controllers": controllers, **current, **content.extra}
    return yaml.dump(document, Dumper=_Dumper, sort_keys=False, default_flow_style=False, width=4096)


def after_login(
    entry: Entry, servers: Servers, connected: str, epoch: Epoch | None, *, ca_cert: str = "", **details: str
) -> Entry:
    """Return what the store should keep about a cluster after a login at the endpoint `connected` (host:port).

    - `connected` becomes the first endpoint, even if the controllers do not publish it.
    - If the controllers publish endpoints (`servers`), these replace all others. Published loopback addresses are kept
      only if the login used a loopback address.
    - `ca_cert`, if given, replaces the trusted CA certificates, so the client stops trusting a CA that the cluster has
      dropped, for example after the loss of a controller.
    - `details` are further values from the login to store in the entry. Underscores in their names become hyphens.
    """
    is_loopback = connected.startswith("localhost:") or scopes.host_port(connected).scope == Scope.LOCAL_MACHINE
    excluded_scopes = {Scope.LINK_LOCAL} if is_loopback else {Scope.LINK_LOCAL, Scope.LOCAL_MACHINE}
    published = [str(address) for addresses in servers for address in addresses if address.scope not in excluded_scopes]
    endpoints = dict.fromkeys([connected, *(published or entry.api_endpoints)])
    extra = {**entry.extra, **{key.replace("_", "-"): value for key, value in details.items() if value}}
    return replace(
        entry,
        api_endpoints=tuple(endpoints)[:_MAX_ENDPOINTS],
        ca_cert=ca_cert or entry.ca_cert,
        epoch=max(entry.epoch, epoch or entry.epoch, key=lambda e: e.number),
        extra=extra,
    )


class _Dumper(yaml.SafeDumper):
    """Writes multi-line strings as YAML blocks, and the list of endpoints on one line, as Juju does."""


def _represent_string(dumper: _Dumper, value: str) -> yaml.Node:
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style="|" if "\n" in value else None)


_Dumper.add_representer(tuple, lambda dumper, value: dumper.represent_sequence("tag:yaml.org,2002:seq", value, True))
_Dumper.add_representer(str, _represent_string)
