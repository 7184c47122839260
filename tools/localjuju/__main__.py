"""The daemon's entry point. `localjuju.init` runs `python -m localjuju` inside the run's namespaces."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from pathlib import Path

from localjuju import home as homes
from localjuju import versions
from localjuju.server import daemon, verbs
from localjuju.state.entities import ModelSettings
from localjuju.state.model import Model


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--home", type=Path, required=True)
    parser.add_argument("--model", default="controller")
    parser.add_argument("--update-status-interval", type=float, default=60.0)
    parser.add_argument("--lease-seconds", type=float, default=3.0)
    parser.add_argument("--preload", default="")
    parser.add_argument("--lxd-image", type=Path)
    parser.add_argument("--juju-version", choices=versions.BY_NAME, default=versions.DEFAULT.name)
    args = parser.parse_args()
    settings = ModelSettings(args.update_status_interval, args.lease_seconds)
    model = Model(args.model, settings, juju=versions.BY_NAME[args.juju_version])
    asyncio.run(_run(daemon.Daemon(homes.Home(args.home), model, args.lxd_image), args.preload))
    return 0


async def _run(model_daemon: daemon.Daemon, preload: str) -> None:
    await model_daemon.run(verbs.Verbs, preload)
    os._exit(0)  # The agents need no shutdown: the kernel kills their hosts along with these namespaces.


if __name__ == "__main__":
    sys.exit(main())
