"""JSON decoding. A bug with concurrent threads would crash the process, so that test runs in a subprocess."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dbaccessor.support import decoding

LIB = Path(__file__).parents[4] / "lib"

_PROGRAM = """
import sys, threading
import msgspec
from dbaccessor.support import decoding

TEXT = b'{"name": "a", "places": ["b"], "numbers": {"c": 1}, "below": {"first": "d"}, "last": 2}'
WAYS = [
    lambda kind: decoding.from_json(TEXT, kind),
    lambda kind: decoding.convert(msgspec.json.decode(TEXT), kind),
]

def fresh():
    global Below
    Below = msgspec.defstruct("Below", [("first", "str | None")], module=__name__)
    fields = [("name", "str"), ("places", "tuple[str, ...]"), ("numbers", "dict[str, int]"), ("below", "Below | None")]
    return msgspec.defstruct("Fresh", [*fields, ("last", "int")], module=__name__)

def decode(way, kind):
    together.wait()
    seen.append(way(kind).below.first)

sys.setswitchinterval(1e-6)
seen = []
for _ in range(300):
    kind, together = fresh(), threading.Barrier(len(WAYS))
    threads = [threading.Thread(target=decode, args=(way, kind)) for way in WAYS]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
assert seen == ["d"] * 600, seen
"""


def test_concurrent_first_decodes_of_a_type_all_succeed():
    done = subprocess.run(
        [sys.executable, "-X", "faulthandler", "-c", _PROGRAM], env={"PYTHONPATH": str(LIB)}, capture_output=True
    )

    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.parametrize("text", [b"{", b'"\xff"', b"[" * 100_000], ids=["torn", "no UTF-8", "nested too deeply"])
def test_any_unreadable_json_raises_decode_error(text: bytes):
    with pytest.raises(msgspec.DecodeError):
        decoding.from_json(text, Any)
