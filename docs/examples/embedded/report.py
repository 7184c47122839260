"""report.py: prints the inventory.

Its arguments are the certificate's folder ("" without TLS), and NUMBER=ADDRESS pairs.
"""

import asyncio
import sys
from pathlib import Path

from dbaccessor import Database, Keyring, OutsideConnector


async def main(folder: str, *members: str) -> None:
    addresses = dict(member.split("=") for member in members)
    keyring = Keyring(Path(folder)) if folder else None
    connector = OutsideConnector(lambda: addresses, cluster_uuid="inventory-1", keyring=keyring)
    inventory = Database(connector, "inventory")
    try:
        items = await inventory.read("SELECT name, made_by FROM item ORDER BY name")
        for name, made_by in items.rows:
            print(name, made_by, sep=", made by ")
    finally:
        inventory.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
