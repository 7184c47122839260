"""The content of a client's controllers.yaml and accounts.yaml, and which address to dial first. Pure.

The formats are those of Juju's own client, so python-libjuju can read the files. Unknown keys are kept, because another
version or another program may need them.
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar

import msgspec
import yaml
from msgspec.structs import replace

from controller.api import scopes
from controller.api.messages import Servers
from controller.api.scopes import Scope
from dbaccessor.epoch import Epoch
from dbaccessor.support import decoding
from dbaccessor.support.text import yaml_text

_T = TypeVar("_T", bound=msgspec.Struct)

_MAX_ENDPOINTS = 100
_NO_EPOCH = Epoch(0, "")


class BadStore(ValueError):
    """A file of the store has invalid content. The message is one sentence."""


class Entry(msgspec.Struct, frozen=True, rename="kebab", omit_defaults=True):
    """One cluster, as this client knows it. The first endpoint is that of the latest successful login."""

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


class Content(msgspec.Struct, Generic[_T], frozen=True):
    """The content of one file: an Entry or an Account for each controller, by the controller's name.

    `current` is the controller that commands use by default. Only controllers.yaml has it.
    """

    entries: dict[str, _T] = {}
    current: str = ""
    extra: dict[str, Any] = {}


def parse(text: str, kind: type[_T]) -> Content[_T]:
    """Parse the text of a file, which may be empty. Raises BadStore."""
    try:
        found = yaml_text.load(text)
    except yaml_text.NotYaml as error:
        raise BadStore(f"it is {error}") from None
    rest = {} if found is None else found
    if not isinstance(rest, dict) or not all(isinstance(key, str) for key in rest):
        raise BadStore("the top level is not a mapping")
    controllers = rest.pop("controllers", None)
    current = rest.pop("current-controller", "")
    if not isinstance(controllers, dict | None):
        raise BadStore("controllers is not a mapping")
    entries = {name: _parsed(name, value, kind) for name, value in (controllers or {}).items()}
    return Content(entries, current if isinstance(current, str) else "", rest)


def _parsed(name: object, value: object, kind: type[_T]) -> _T:
    if not isinstance(name, str) or not isinstance(value, dict):
        raise BadStore(f"the entry for controller {name!r} is not a mapping")
    known = {field.encode_name for field in msgspec.structs.fields(kind)} - {"extra"}
    # Juju writes null for a value that it does not know. Drop such keys, so that the defaults apply.
    details = {k: v for k, v in value.items() if k in known and v is not None}
    extra = {k: v for k, v in value.items() if k not in known}
    try:
        return decoding.convert({**details, "extra": extra}, kind)
    except msgspec.ValidationError as error:
        raise BadStore(f"controller {name}: {error}") from error


def render(content: Content[Any]) -> str:
    controllers = {}
    for name, entry in sorted(content.entries.items()):
        known = msgspec.to_builtins(entry)
        extra = known.pop("extra", {})
        controllers[name] = {**known, **extra}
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
    - `ca_cert`, if given, replaces the trusted authorities. So the client no longer trusts an authority that the
      cluster has dropped, for example after the loss of a controller.
    - `details` are further values from the login to store in the entry. Each _ in their names is stored as -.
    """
    local = connected.startswith("localhost:") or scopes.host_port(connected).scope == Scope.LOCAL_MACHINE
    left_out = {Scope.LINK_LOCAL} if local else {Scope.LINK_LOCAL, Scope.LOCAL_MACHINE}
    published = [str(address) for addresses in servers for address in addresses if address.scope not in left_out]
    wanted = dict.fromkeys([connected, *(published or entry.api_endpoints)])
    extra = {**entry.extra, **{key.replace("_", "-"): value for key, value in details.items() if value}}
    return replace(
        entry,
        api_endpoints=tuple(wanted)[:_MAX_ENDPOINTS],
        ca_cert=ca_cert or entry.ca_cert,
        epoch=max(entry.epoch, epoch or entry.epoch, key=lambda e: e.number),
        extra=extra,
    )


class _Dumper(yaml.SafeDumper):
    """Writes multi-line strings as YAML blocks, and the list of endpoints on one line, as Juju does."""


def _text(dumper: _Dumper, value: str) -> yaml.Node:
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style="|" if "\n" in value else None)


_Dumper.add_representer(tuple, lambda dumper, value: dumper.represent_sequence("tag:yaml.org,2002:seq", value, True))
_Dumper.add_representer(str, _text)
