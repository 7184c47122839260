"""inventory.py: one of several processes that share one inventory."""

import argparse
import asyncio
import contextlib
import signal
import sys
from pathlib import Path

from dbaccessor import Database, DbAccessor, Indefinite, Transaction, ownconf, process, schema

ITEM = "CREATE TABLE item (name TEXT NOT NULL PRIMARY KEY, made_by TEXT NOT NULL);"
NOTE = "ALTER TABLE item ADD COLUMN note TEXT NOT NULL DEFAULT '';"
PATCHES = [schema.parse("0001-item.sql", ITEM), schema.parse("0002-note.sql", NOTE)]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser()
    parser.add_argument("--found", action="store_true", help="bootstrap the cluster")
    parser.add_argument("--in-clear", action="store_true", help="use no TLS")
    parser.add_argument("--wait", type=float, default=60, metavar="SECONDS")
    parser.add_argument("state_dir", type=Path)
    parser.add_argument("number")
    # "NUMBER=" without an address stands for a member that was removed.
    parser.add_argument("members", nargs="+", metavar="NUMBER=ADDRESS")
    return parser.parse_args()


async def main(options: argparse.Namespace) -> None:
    # Service managers send SIGTERM. Treat it like Ctrl-C.
    task = asyncio.current_task()
    assert task
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    number = options.number
    members = dict(member.split("=") for member in options.members)
    ownconf.write(
        options.state_dir,
        number,
        {n: address for n, address in members.items() if address},
        departed=[n for n, address in members.items() if not address],
        cluster="inventory-1",
        found=options.found,
        tls="off" if options.in_clear else "required",
    )
    with process.ends_on_error():
        async with DbAccessor(options.state_dir, version=1, ready_seconds=options.wait) as accessor:
            await accessor.create_database("inventory", PATCHES)
            await serve(number, accessor.database("inventory"))


async def serve(number: str, inventory: Database) -> None:
    async def add(tx: Transaction) -> int:
        await tx.execute(
            "INSERT INTO item (name, made_by) VALUES (?, ?) ON CONFLICT DO NOTHING",
            (f"item of {number}", number),
        )
        return int((await tx.query("SELECT count(*) FROM item")).scalar())

    try:
        count = str(await inventory.run(add, deadline_seconds=10))
    except Indefinite:
        count = "an unknown number of"  # The row may or may not have been added.
    print(f"{number} serves and sees {count} items", flush=True)

    # A thread that waits for input would keep the process from exiting.
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    while await lines.readline():
        rows = await inventory.read("SELECT name FROM item ORDER BY name")
        print(f"{number} sees {[name for (name,) in rows.rows]}", flush=True)


if __name__ == "__main__":
    process.prepare()
    with contextlib.suppress(asyncio.CancelledError, KeyboardInterrupt):
        asyncio.run(main(arguments()))
