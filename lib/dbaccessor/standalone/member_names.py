"""Parses user-supplied member references: an address, a list of `[ID=]ADDRESS`, or one member's id or address."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from dbaccessor import errors
from dbaccessor.support.text import host_port, spelling

_NOT_IN_AN_ID: Final = re.compile(rf"[\s=;{spelling.QUOTES}]|^[\[({{](?!.*[\])}}])")
# Matches an id with spaces, as in "node 1=db1". The id has no dot or colon, so none of its words is an IP address or a
# fully qualified host name.
_WITH_WORDS_AS_ID: Final = re.compile(r"\s*(\w[\w -]*?)\s*=\s*([\w.:\[\]-]+)\s*")


def parse(text: str, port: int) -> dict[str, str]:
    """Return the address for each id in a list. An entry without an id has its address as its id. Raises Refused."""
    _refuse_variable("members", spelling.clean(text))
    if any(len(re.findall(r"\s#\s", line)) > 1 for line in text.splitlines()):
        raise errors.Refused("`members` has several comments on one line, which may hide members: remove them")
    # An id may contain spaces if they cannot be separators: the list has commas, and each entry has one id.
    matches = [_WITH_WORDS_AS_ID.fullmatch(part) for part in spelling.clean(text).split(",") if part.strip()]
    if len(matches) > 1 and all(matches):
        return by_id(((match[1], match[2]) for match in matches if match), port)
    pairs = []
    for group in spelling.groups(text):
        if len({"=" in word for word in group}) > 1:
            raise errors.Refused(
                f"`members` has the invalid entry {' '.join(group)[:80]!r}: separate members with commas, and do not"
                " use spaces in an id"
            )
        pairs += [entry("members", word) for word in group]
    return by_id(pairs, port)


def entry(argument: str, text: str) -> tuple[str, str]:
    """Return the id and the address in `[ID=]ADDRESS`. The id is "" if there is none. Raises Refused."""
    member, _, raw_address = spelling.clean(text).rpartition("=")
    member = spelling.trim(member)
    _refuse_variable(argument, member)
    if not is_plain_id(member):
        raise errors.Refused(
            f"`{argument}` has the invalid entry {text[:80]!r}: write each member as ADDRESS or ID=ADDRESS"
        )
    return member, address(argument, raw_address)


def is_plain_id(member: str) -> bool:
    """Return whether the id is free of the characters that a mistyped list would leave in it."""
    return member.isprintable() and not _NOT_IN_AN_ID.search(member) and not spelling.unexpanded(member)


def by_id(pairs: Iterable[tuple[str, str]], port: int) -> dict[str, str]:
    """Return pairs of id and address as a mapping. Raises Refused if two members share an id or an address."""
    addresses: dict[str, str] = {}
    owners: dict[tuple[str, int], str] = {}
    for explicit_id, raw_address in pairs:
        normalized = address("members", raw_address)
        member = explicit_id or normalized
        if addresses.setdefault(member, normalized) != normalized:
            raise errors.Refused(f"`members` has two addresses for {member}: give each member a unique id")
        if (owner := owners.setdefault(host_port.split(normalized, port), member)) != member:
            raise errors.Refused(f"members {owner} and {member} both have {normalized}: give each its own host or port")
    return addresses


def find(word: str, addresses: Mapping[str, str], port: int) -> str | None:
    """Resolve an id, an address or `ID=ADDRESS` to a member id. Return None unless exactly one member matches."""
    for candidate in (word, spelling.clean(word)):
        if candidate in addresses:
            return candidate
    member, _, raw_address = spelling.clean(word).rpartition("=")
    comparable = host_port.comparable(raw_address, port)
    matches = [i for i, a in addresses.items() if host_port.comparable(a, port) == comparable and member in ("", i)]
    return matches[0] if len(matches) == 1 else None


def address(argument: str, given: str) -> str:
    """Return a member's address in its normalized form. Raises Refused."""
    parsed = host_and_port(argument, given)
    if parsed.is_wildcard:
        raise errors.Refused(
            f"{parsed.host} does not identify a machine: specify the address at which the other members reach this one,"
            f" and pass {parsed.host} as `listen`"
        )
    return str(parsed)


def host_and_port(argument: str, given: str) -> host_port.HostPort:
    """Return the parts of an address, which may be a wildcard. Raises Refused."""
    text = spelling.clean(given)
    try:
        return host_port.parse(text)
    except host_port.BadAddress as error:
        _refuse_variable(argument, text)
        if "://" in text:  # The message does not quote it, because a URL may have a password.
            raise errors.Refused(f"`{argument}` contains a URL: specify only HOST or HOST:PORT") from None
        raise errors.Refused(f"`{argument}`: {error}") from None


def _refuse_variable(argument: str, text: str) -> None:
    if variable := spelling.unexpanded(text):
        raise errors.Refused(f"`{argument}` contains the unexpanded variable {variable}: use its value instead")
