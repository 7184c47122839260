"""Pads, repeats, reverses and hashes strings. An oversized result is rejected before it is built."""

from __future__ import annotations

import hashlib
import operator

from dbaccessor.dqlite.udf_limits import LIMITS


def pad_left[Text: (str, bytes)](text: Text, length: int, filler: Text) -> Text:
    return (_padding(filler, length - len(text)) + text)[:length]


def pad_right[Text: (str, bytes)](text: Text, length: int, filler: Text) -> Text:
    return (text + _padding(filler, length - len(text)))[:length]


def repeat[Text: (str, bytes)](text: Text, times: int) -> Text:
    LIMITS.require(_count_bytes(text) * operator.index(times))
    return text * times


def reverse[Text: (str, bytes)](text: Text) -> Text:
    return text[::-1]


def digest(algorithm: str, text: str) -> str:
    return hashlib.new(algorithm, text.encode(), usedforsecurity=False).hexdigest()


def _count_bytes(text: str | bytes) -> int:
    return len(text.encode() if isinstance(text, str) else text)


def _padding[Text: (str, bytes)](filler: Text, length: int) -> Text:
    if length <= 0 or not filler:
        return filler[:0]
    repeats, remainder = divmod(length, len(filler))
    return repeat(filler, repeats) + filler[:remainder]
