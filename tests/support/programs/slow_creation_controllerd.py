"""controllerd on which every attempt to create a job's database takes three seconds, as on a slow network."""

import asyncio
import sys

from controller import daemon
from dbaccessor.client.aio.namespaces import Databases

_DELAY_SECONDS = 3.0


def main(arguments: list[str] | None = None) -> int:
    build = Databases._build

    async def build_slowly(databases, name, *others):
        if name.startswith("job-"):
            await asyncio.sleep(_DELAY_SECONDS)
        return await build(databases, name, *others)

    Databases._build = build_slowly
    return daemon.main(arguments)


if __name__ == "__main__":
    sys.exit(main())
