"""The `localjuju` program: Juju's commands from `localjuju.juju_command`, plus commands that Juju does not have."""

from __future__ import annotations

import argparse
import json
import os
import sys
from pathlib import Path

from localjuju.client import Client
from localjuju.juju_command import controllers, dispatch, options
from localjuju.server import view

_USAGE = """usage: localjuju [--home DIR] COMMAND

Run a charm's units on this machine without Juju, each on its own simulated host.
DIR holds the run's state (default: $LOCALJUJU_HOME, $XDG_STATE_HOME/localjuju or ~/.local/state/localjuju)."""


def destroy(words: list[str]) -> None:
    """Stop the run, and remove its processes, namespaces, mounts and files."""
    options.Parser("destroy", model=False).parse_args(words)
    if not Client().destroy():
        print(f"localjuju is not running in {Client().home.path}", file=sys.stderr)


def as_juju(words: list[str]) -> int:
    """Run a command with localjuju in place of Juju: `as-juju -- pytest tests/integration`."""
    parser = options.Parser("as-juju", model=False)
    controllers.add_run_options(parser)
    args = _parse_with_command(parser, words)
    # Imported here because its dependencies take half a second to import, and no other command needs them.
    from localjuju.as_juju import run as run_as_juju

    return run_as_juju(args.command, Client(), options.listed(args.preload), args.cloud, args.juju_version)


def exec(words: list[str]) -> None:  # noqa: A001 - The command's name.
    """Run a command on a unit's host, outside any hook context: `exec --unit app/0 -- CMD`."""
    parser = options.Parser("exec")
    parser.add_argument("-u", "--unit", required=True)
    args = _parse_with_command(parser, words)
    options.replace_process(options.client(args.model).on_unit(args.unit, args.command))


def shell(words: list[str]) -> None:
    """Run a shell or a command in the run's namespaces, from which every unit can be reached."""
    args = _parse_with_command(options.Parser("shell"), words, default=os.environ.get("SHELL", "/bin/bash"))
    options.replace_process(options.client(args.model).inside(["env", "-C", str(Path.cwd()), *args.command]))


def _parse_with_command(parser: options.Parser, words: list[str], default: str = "") -> argparse.Namespace:
    """Parse the options, and store everything after them (or after `--`) in `command`."""
    parser.add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args(words)
    if args.command[:1] == ["--"]:
        del args.command[0]
    if not args.command and not default:
        raise options.BadUsage("no command specified")
    args.command = args.command or [default]
    return args


def cloud(words: list[str]) -> None:
    """Show the cloud's address and instances, or its log."""
    parser = options.Parser("cloud", formats=("tabular", "json", "yaml"))
    parser.add_argument("log", nargs="?", choices=["log"], help="print each request and event as a line of JSON")
    args = parser.parse_intermixed_args(words)
    juju = options.client(args.model)
    if args.log:
        for line in juju.call("cloud-log"):
            print(json.dumps(line))
    else:
        shape = juju.call("cloud")
        options.show(shape, args.format, view.cloud_text(shape))


def add_address(words: list[str]) -> None:
    """Give a unit another address, on a new network interface if it has none in that subnet."""
    result = options.forward("add-address", words, "unit", "cidr")
    print(f"{result['interface']}: {result['address']} (space {result['space']})", file=sys.stderr)


def update_status(words: list[str]) -> None:
    """Run a unit's update-status hook now."""
    options.forward("update-status", words, "unit")


def kill(words: list[str]) -> None:
    """Send SIGKILL to the main process of each of a unit's services. The service manager restarts them."""
    print("killed", ", ".join(options.forward("kill", words, "unit")["killed"]), file=sys.stderr)


def pause(words: list[str]) -> None:
    """Send SIGSTOP to all processes of a unit's services."""
    options.forward("pause", words, "unit")


def resume(words: list[str]) -> None:
    """Send SIGCONT to all processes of a unit's services."""
    options.forward("resume", words, "unit")


def cut(words: list[str]) -> None:
    """Silently drop all packets between these units and all other units."""
    parser = options.Parser("cut")
    parser.add_argument("unit", nargs="+")
    parser.add_argument(
        "--from",
        dest="other",
        default="",
        help="only cut traffic to and from this unit; `outside` means `shell` and the cloud",
    )
    parser.add_argument("--one-way", action="store_true", help="drop only the packets that OTHER sends")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("cut", units=args.unit, other=args.other, one_way=args.one_way)


def heal(words: list[str]) -> None:
    """Undo `cut` for the given units, or for all units."""
    parser = options.Parser("heal")
    parser.add_argument("unit", nargs="*")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("heal", units=args.unit)


def reboot(words: list[str]) -> None:
    """Simulate a power cut on a unit's host: kill every process with SIGKILL, then boot the host again."""
    options.forward("reboot", words, "unit")


def restart_all(words: list[str]) -> None:
    """Simulate a power cut on all hosts at the same time, then boot them again."""
    options.forward("restart-all", words)


def stop_juju(words: list[str]) -> None:
    """Start a simulated Juju API outage.

    Running hooks fail, and no hook, action or juju-exec can start. The units keep running, and the network and fault
    commands still work.
    """
    options.forward("stop-juju", words)


def start_juju(words: list[str]) -> None:
    """End the simulated Juju API outage."""
    options.forward("start-juju", words)


_EXTRA_COMMANDS: tuple[dispatch.Command, ...] = (
    *(destroy, as_juju, exec, shell, cloud, add_address, update_status),
    *(kill, pause, resume, cut, heal, reboot, restart_all, stop_juju, start_juju),
)


def main(words: list[str]) -> int:
    """Run one command, and return the exit status."""
    parser = argparse.ArgumentParser("localjuju", add_help=False, allow_abbrev=False)
    parser.add_argument("--home", type=Path)
    parser.add_argument("-h", "--help", action="store_true")
    parser.add_argument("words", nargs=argparse.REMAINDER)
    args = parser.parse_args(words)
    if args.home:
        os.environ["LOCALJUJU_HOME"] = str(args.home.absolute())
    extra_commands = {command.__name__.replace("_", "-"): command for command in _EXTRA_COMMANDS}
    return dispatch.run("localjuju", _USAGE, [] if args.help else args.words, extra_commands)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
