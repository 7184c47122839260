"""Decodes JSON into typed values, safely across threads.

msgspec analyses a Struct when it first decodes one, and lets other threads run meanwhile. If another thread decodes the
same Struct at that moment, it reads fields that do not exist yet, and the process crashes (SIGSEGV; msgspec 0.22.0). So
this module analyses one type at a time, and no thread decodes a type before its analysis is done. All code that may run
concurrently with the network proxy's thread must decode with these functions. ruff checks this rule (TID251).
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import msgspec

_preparing = threading.Lock()
# One decoder for each type. This cache needs no size limit, because the source code has a fixed number of types.
_decoders: dict[Any, msgspec.json.Decoder[Any]] = {}


def from_json[T](text: bytes | str, kind: type[T]) -> T:
    """Return the value in `text`.

    Raises msgspec.DecodeError, including for text that is not UTF-8 or nested too deeply.
    """
    decoder: msgspec.json.Decoder[T] = _decoders.get(kind) or _prepare(kind)
    try:
        return decoder.decode(text)
    except (UnicodeDecodeError, RecursionError) as error:
        raise msgspec.DecodeError(str(error)) from error


def convert[T](value: object, kind: type[T], dec_hook: Callable[[type, Any], Any] | None = None) -> T:
    """Convert plain values (dict, list, str, …) to this type. Raises msgspec.ValidationError."""
    if kind not in _decoders:
        _prepare(kind)
    return msgspec.convert(value, kind, dec_hook=dec_hook)


def _prepare(kind: Any) -> msgspec.json.Decoder[Any]:
    with _preparing:
        if kind not in _decoders:
            _decoders[kind] = msgspec.json.Decoder(kind)
        return _decoders[kind]
