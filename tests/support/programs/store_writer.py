"""One of many processes that write to the same client store: `python -m programs.store_writer FOLDER NUMBER`."""

from __future__ import annotations

import sys
from pathlib import Path

from controller.api.client.entries import Account, Entry
from controller.api.client.store import Store
from controller.api.scopes import HostPort


def main(folder: str, number: str) -> None:
    store = Store(Path(folder), lock_seconds=200)
    sys.stdin.read()  # Wait, so that all processes start together.
    store.add(f"c{number}", Entry(f"uuid-{number}", (f"10.0.0.{number}:17070",), "ca"), Account("admin", number))
    for turn in range(2):
        everyone = tuple((HostPort(f"10.0.{turn}.{number}", 17070),) for turn in range(2))
        store.remember_login(f"c{number}", f"uuid-{number}", everyone, f"10.0.{turn}.{number}:17070")
        # Every process also changes the shared entry.
        store.remember_login("shared", "uuid-shared", (), f"10.1.0.{number}:17070")


if __name__ == "__main__":
    main(*sys.argv[1:])
