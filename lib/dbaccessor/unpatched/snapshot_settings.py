"""Changes a running node's snapshot settings, which the library does not allow, by writing to the node object.

Versions: seen with 1.18.7
Test: tests/functional/dbaccessor/dqlite/test_node.py
Remove when: the library takes snapshots by bytes, or takes new settings while it runs
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any

# A node object is a few kilobytes in size.
_MAX_OBJECT_BYTES = 1 << 16
# Two valid pairs of snapshot settings, which no other field of a node object is likely to hold.
_SENTINELS = ((0x1A2B3C4D, 0x5E6F7081), (0x2B3C4D5E, 0x6F708192))


def find_setter(ffi: Any, c: Any, handle: Any) -> Callable[[int, int], None] | None:
    """Return a function that sets the threshold and the trailing count of a node that has not started, or None.

    No layout is assumed. The library's own setter stores two different pairs in turn, and only an offset at which both
    appear is used. The search stops at the error message, which is a field of the same object. The caller must set real
    values afterwards.

    Raft's thread only reads these two aligned words, whenever it considers or finishes a snapshot. So they may be
    written while the node runs, until it is destroyed. The trailing count must never be 0.
    """
    start = ffi.cast("char *", handle)
    size = int(ffi.cast("intptr_t", c.dqlite_node_errmsg(handle))) - int(ffi.cast("intptr_t", handle))
    if not 0 < size <= _MAX_OBJECT_BYTES:
        return None
    offsets = set(range(0, size, 4))
    for sentinels in _SENTINELS:
        c.dqlite_node_set_snapshot_params(handle, *sentinels)
        content = ffi.buffer(start, size)[:]
        offsets = {offset for offset in offsets if content.startswith(struct.pack("=II", *sentinels), offset)}
    if len(offsets) != 1:
        return None
    words = ffi.cast("uint32_t *", start + offsets.pop())

    def set_words(threshold: int, trailing: int) -> None:
        words[1] = trailing
        words[0] = threshold

    return set_words
