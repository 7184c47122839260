"""Juju's SSH commands: open a shell, run a command outside any hook, copy files and manage keys."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path, PurePosixPath

from localjuju.client import Client, ClientError
from localjuju.juju_command import options
from localjuju.state.ssh_keys import comment, fingerprint

# The remote shell interprets the paths given to `juju scp`, so escape every special character except the glob
# characters `*`, `?`, `[` and `]`.
_SPECIAL, _BACKSLASHED = re.compile(r"[^\w%+,./:=@*?\[\]-]"), r"\\\g<0>"
_TARGET = re.compile(r"(?:([\w.-]+)@)?(\d+|[a-z][a-z0-9-]*/(?:\d+|leader))")
# All commands run as root. If the machine has no sudo, this replacement drops sudo's options and runs the command.
_SUDO = """type -P sudo >/dev/null || sudo() {
    while [[ $1 == -* ]]; do case $1 in -u | -g) shift 2 ;; *) shift ;; esac; done
    HOME=/root "$@"
}"""
# scp runs this in place of ssh, with options, `--`, the machine and a command.
_SSH = """#!/bin/sh
while [ "$1" != -- ]; do shift; done
exec {python} -m localjuju.juju_command ssh "$2" "$3"
"""


def ssh(words: list[str]) -> None:
    """Run a shell or a command on a machine, as root."""
    # Everything after the target belongs to the command, options included.
    end = next((i for i, word in enumerate(words) if _TARGET.fullmatch(word)), len(words))
    parser = _parser("ssh")
    parser.add_argument("target")
    parser.accept("--pty", value=False)
    args = parser.parse_args(words[: end + 1])
    command = words[end + 1 :]
    while command and command[0].startswith("-"):  # Skip OpenSSH's options, because SSH is not used.
        command = command[2 if command[0] in ("-i", "-o", "-p", "-l") else 1 :]
    shell = ["bash", "-c", f"{_SUDO}; {' '.join(command)}"] if command else ["bash", "-l"]
    juju, home = options.client(args.model), _home(args.target)
    _check_key(juju)
    options.replace_process(juju.on_unit(_resolve_target(juju, args.target)[1], [f"HOME={home}", *shell], home))


def scp(words: list[str]) -> int:
    """Copy files to or from machines. Arguments after `--` are passed to OpenSSH's scp."""
    end = words.index("--") if "--" in words else len(words)
    parser = _parser("scp")
    parser.add_argument("paths", nargs="*")
    args = parser.parse_intermixed_args(words[:end])
    scp_args = [*args.paths, *words[end + 1 :]]
    if len(scp_args) < 2:
        raise options.BadUsage("at least two arguments required")
    juju, model = options.choose(args.model)
    _check_key(juju)
    paths = [_scp_argument(juju, word) for word in scp_args]
    with tempfile.TemporaryDirectory(prefix="localjuju-") as folder:
        program = Path(folder) / "ssh"
        program.write_text(_SSH.format(python=sys.executable))
        program.chmod(0o700)
        environment = os.environ | {"JUJU_MODEL": model}
        try:
            # Without -O, scp would need an SFTP server on the machine.
            return subprocess.run(["scp", "-O", "-3", "-S", program, *paths], env=environment, check=False).returncode
        except FileNotFoundError:
            raise ClientError("scp is not installed: apt-get install openssh-client") from None


def add_ssh_key(words: list[str]) -> None:
    """Add public keys to the model."""
    parser = options.Parser("add-ssh-key")
    parser.add_argument("key", nargs="+", help="the text of a public key")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("ssh-keys", add=args.key)


def remove_ssh_key(words: list[str]) -> None:
    """Remove public keys from the model."""
    parser = options.Parser("remove-ssh-key")
    parser.add_argument("key", nargs="+", help="a fingerprint or a comment")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("ssh-keys", remove=args.key)


def ssh_keys(words: list[str]) -> None:
    """List the model's public keys."""
    parser = options.Parser("ssh-keys")
    parser.add_argument("--full", action="store_true")
    args = parser.parse_args(words)
    for key in options.client(args.model).call("ssh-keys"):
        print(key if args.full else f"{fingerprint(key)} ({comment(key)})")


def _check_key(juju: Client) -> None:
    """Raise ClientError if the model requires a key and has none. Any key will do, because SSH is not used."""
    if juju.juju().needs_ssh_key and not juju.call("ssh-keys"):
        raise ClientError("Permission denied (publickey). Add your public key to the model with `juju add-ssh-key`")


def _parser(command: str) -> options.Parser:
    parser = options.Parser(command)
    parser.accept("--no-host-key-checks", "--proxy", value=False)
    parser.accept("--container")
    return parser


def _home(target: str) -> str:
    """Return the home of the user in `user@unit`. Juju's default is `ubuntu`."""
    user = target.rpartition("@")[0] or "ubuntu"
    return "/root" if user == "root" else f"/home/{user}"


def _resolve_target(juju: Client, target: str) -> tuple[str, str]:
    """Resolve `0`, `app/0` or `app/leader` to a machine and a unit. Raises ClientError."""
    name = target.rpartition("@")[2]
    for app, shape in juju.status()["applications"].items():
        for unit, unit_status in shape["units"].items():
            if name in (unit_status["machine"], unit) or (name == f"{app}/leader" and unit_status.get("leader")):
                return unit_status["machine"], unit
    raise ClientError(f"{name} not found: a target is a unit or a machine")


def _scp_argument(juju: Client, word: str) -> str:
    """Convert an argument for scp. `app/0:x` becomes `MACHINE:x`, or scp would take it for a local file."""
    target, colon, path = word.partition(":")
    if not colon or word.startswith("-"):
        return word
    remote_path = str(PurePosixPath(_home(target), path.removeprefix("~/")))
    return f"{_resolve_target(juju, target)[0]}:{_SPECIAL.sub(_BACKSLASHED, remote_path)}"
