"""A file-based certificate authority for clusters without a charm: `python -m dbaccessor.authority --help`.

A single file contains the authority and its key, so anyone with access to the directory can issue member certificates.
A member's signed files are written to tls/ in its state directory, and are verified before they replace older files.

    found   create the authority                  once
    sign    create or renew a member's files      for each member; repeat yearly, and after rotate and retire
    client  create or renew a client's files      as often as sign
    rotate  start signing with a new authority    if a key may be stolen or the authority expires soon; then sign all
    retire  trust only the newest authority       after rotate, once all files are re-signed; then sign all again
"""

from __future__ import annotations

import argparse
import datetime
import os
import shlex
import stat
import sys
from pathlib import Path

import msgspec

from dbaccessor import errors
from dbaccessor.client.aio import namespaces
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.signing import Authority
from dbaccessor.support import decoding, files
from dbaccessor.support.text import pem, reader, spelling, standard_output

FILE_NAME = "authority.json"
SCHEMA = 1
# The maximum length of the list of trusted authorities, and of the list of retired ones. The charm has the same limit.
_MAX_AUTHORITIES = 8


class NotDone(Exception):
    """A command failed and has changed nothing. The message says why, in one sentence."""


class Stored(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of the file: the signing authority, and the lists of trusted and retired authorities."""

    key: str
    certificate: str
    chain: tuple[str, ...] = ()
    trusted: tuple[str, ...]
    retired: tuple[str, ...] = ()
    schema: int = SCHEMA

    @property
    def authority(self) -> Authority:
        return Authority(self.key, self.certificate, self.chain)


def found(directory: str | os.PathLike[str]) -> None:
    directory = Path(directory)
    if (directory / FILE_NAME).exists():
        raise NotDone(f"{directory} already contains a certificate authority")
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    new = signing.found(_now())
    _save(directory, Stored(key=new.key, certificate=new.certificate, trusted=(new.certificate,)))


def sign(directory: str | os.PathLike[str], controller_id: str, state_dir: str | os.PathLike[str]) -> datetime.datetime:
    """Create or renew the files for this controller in `state_dir`/tls. Return the certificate's expiry time.

    An existing key is kept. A running node uses the new files for its next connection.
    """
    if not controller_id:
        raise NotDone("the controller id must not be empty")
    return _issue(_load(Path(directory)), controller_id, Path(state_dir, cert_files.DIRECTORY))


def sign_client(
    directory: str | os.PathLike[str],
    folder: str | os.PathLike[str],
    *,
    database: str | None = None,
    read_only: bool = False,
) -> datetime.datetime:
    """Like `sign`, but write the files to `folder`, for a program outside the cluster (`OutsideConnector`).

    With `database`, the certificate opens only that database, and with `read_only` it can't change it. A renewal must
    repeat these limits.
    """
    return _issue(_load(Path(directory)), "", Path(folder), _make_limits(database, read_only))


def _make_limits(database: str | None, read_only: bool) -> ClientLimits | None:
    if database is None:
        if read_only:
            raise NotDone("a read-only certificate is for one database: add --database NAME")
        return None
    if database == namespaces.CONTROLLER:
        raise NotDone(f"a certificate can't be limited to the internal database {database}: specify one of your own")
    try:
        namespaces.check_name(database)
    except errors.Refused as error:
        raise NotDone(str(error)) from error
    return ClientLimits(database, read_only)


def _check_same_limits(folder: Path, limits: ClientLimits | None) -> None:
    """Raise NotDone if `folder` has a certificate with other limits. It would stay valid, with the same key."""
    try:
        certificate, *_ = signing.certificates(pem.clean(reader.read(folder / cert_files.CERTIFICATE)).encode())
        old_limits = signing.limits_of(certificate)
    except (FileNotFoundError, ValueError, reader.Unreadable):
        return
    if old_limits != limits:
        options = "without --database" if old_limits is None else f"with --database {old_limits.database}"
        options += " --read-only" if old_limits is not None and old_limits.is_read_only else ""
        raise NotDone(
            f"{folder} has a certificate with {old_limits or 'access to all databases'}: renew it {options}, or"
            " specify a new directory"
        )


def rotate(directory: str | os.PathLike[str]) -> None:
    directory = Path(directory)
    stored = _load(directory)
    new = signing.succeed(stored.authority, _now(), _MAX_AUTHORITIES)
    trusted = (new.certificate, *stored.trusted)[:_MAX_AUTHORITIES]
    signer = {"key": new.key, "certificate": new.certificate, "chain": new.chain}
    _save(directory, msgspec.structs.replace(stored, trusted=trusted, **signer))


def retire(directory: str | os.PathLike[str]) -> None:
    directory = Path(directory)
    stored = _load(directory)
    retired = (*(c for c in stored.trusted if c != stored.certificate), *stored.retired)[:_MAX_AUTHORITIES]
    _save(directory, msgspec.structs.replace(stored, trusted=(stored.certificate,), retired=retired))


def _issue(stored: Stored, controller_id: str, folder: Path, limits: ClientLimits | None = None) -> datetime.datetime:
    for directory in (folder.parent, folder):  # mkdir applies the mode only to the last part of a path.
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    _check_same_limits(folder, limits)
    key_file = folder / cert_files.KEY
    now = _now()
    try:
        key = pem.clean(reader.read(key_file)) if key_file.exists() else signing.new_key()
        leaf = signing.sign(stored.authority, signing.request(key), controller_id, now, limits)
    except signing.BadClock as error:
        raise NotDone(str(error)) from error
    except (ValueError, TypeError) as error:  # Also BadRequest. Omit the error's text: it may quote the key.
        raise NotDone(f"{key_file} does not contain a usable key: move the file away and sign again") from error
    contents = {
        cert_files.KEY: key.encode(),
        # Replace the authorities before the certificate: nodes refuse a certificate whose authority they do not trust.
        cert_files.CA: "".join(stored.trusted).encode(),
        cert_files.RETIRED: "".join(stored.retired).encode(),
        cert_files.CERTIFICATE: "".join((leaf, *stored.chain)).encode(),
    }
    try:
        cert_files.check(contents, controller_id or None).at(now)
    except cert_files.BadCredentials as error:
        raise NotDone(f"members would reject the new files: {error}") from error
    for name, content in contents.items():
        files.replace(folder / name, content)
    return signing.ends(leaf)


def _load(directory: Path) -> Stored:
    """Read the authority from its directory, or from a copy of its file."""
    if pem.may_be_key(str(directory)):
        raise NotDone("specify the path of the authority's directory or file, not its contents")
    path = directory if directory.is_file() else directory / FILE_NAME
    try:
        stored = decoding.from_json(reader.read(path), Stored)
    except FileNotFoundError as error:
        raise NotDone(
            f"{directory} does not contain a certificate authority: create one with the `found` command"
        ) from error
    except (msgspec.DecodeError, reader.Unreadable) as error:
        raise NotDone(f"{path} is damaged: restore it") from error
    if stored.schema > SCHEMA:
        raise NotDone(
            f"{path} has schema {stored.schema}, but this version supports schema {SCHEMA}: use a newer version"
        )
    if _is_open_to_all_users(path):
        raise NotDone(
            f"every user of this machine can access {path}, and its key gives access to all data: run"
            f" `chmod o= {shlex.quote(str(path))}`, or mount the secret with mode 0440"
        )
    return stored


def _is_open_to_all_users(path: Path) -> bool:
    """Group access is allowed, because Kubernetes and systemd use it to pass a secret to a service's user."""
    is_reachable = all(parent.stat().st_mode & stat.S_IXOTH for parent in path.resolve().parents)
    return is_reachable and bool(path.stat().st_mode & (stat.S_IROTH | stat.S_IWOTH))


def _save(directory: Path, stored: Stored) -> None:
    files.replace(directory / FILE_NAME, msgspec.json.encode(stored))


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def main(arguments: list[str] | None = None) -> int:
    standard_output.set_up()
    options = _parser().parse_args(arguments)
    try:
        standard_output.print_line(_execute(options))
        return 0
    except NotDone as error:
        standard_output.warn(str(error))
    except OSError as error:
        standard_output.warn(f"{error.filename or options.dir}: {error.strerror or error}")
    return 1


def _execute(options: argparse.Namespace) -> str:
    directory: Path = options.dir
    match options.command:
        case "found":
            found(directory)
            return (
                f"{directory / FILE_NAME} now contains the certificate authority: anyone who has this file can issue"
                " member certificates"
            )
        case "sign":
            expiry = sign(directory, options.controller_id, options.state_dir)
            tls_dir = options.state_dir / cert_files.DIRECTORY
            return (
                f"{tls_dir} is valid for controller {options.controller_id} until {expiry:%Y-%m-%d}: sign again before"
                " that date"
            )
        case "client":
            expiry = sign_client(directory, options.folder, database=options.database, read_only=options.read_only)
            limits = _make_limits(options.database, options.read_only)
            return (
                f"{options.folder} is valid for an external client until {expiry:%Y-%m-%d}, with"
                f" {limits or 'access to all databases'}: sign again before that date"
            )
        case "rotate":
            rotate(directory)
            return (
                "a new authority now signs certificates: sign again for every member and client, then retire the old"
                " one"
            )
        case _:
            retire(directory)
            return (
                "only the newest authority is now trusted: sign again for every member and client to apply the change"
            )


def _parser() -> argparse.ArgumentParser:
    assert __doc__ is not None
    head, _, epilog = __doc__.partition("\n\n")
    parser = standard_output.ArgumentParser(
        prog="python -m dbaccessor.authority",
        description=head.partition(":")[0] + ".",
        epilog=epilog,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def add(name: str, summary: str) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=summary, description=summary)
        command.add_argument(
            "dir", type=Path, metavar="DIR", help="the authority's directory, kept on a single secure machine"
        )
        return command

    add("found", "Create the certificate authority.")
    member = add("sign", "Create or renew a member's key and certificate.")
    member.add_argument("controller_id", metavar="CONTROLLER_ID", help="the member's id")
    member.add_argument(
        "state_dir",
        type=Path,
        metavar="STATE_DIR",
        help="the member's state directory; the files are written to its tls/ subdirectory",
    )
    outside = add("client", "Create or renew an external client's key and certificate.")
    outside.add_argument("folder", type=Path, metavar="FOLDER", help="the directory to write the client's files to")
    outside.add_argument(
        "--database", type=spelling.clean, metavar="NAME", help="allow access to this database only; default: all"
    )
    outside.add_argument("--read-only", action="store_true", help="allow only reading; requires --database")
    add("rotate", "Start signing with a new authority. The old one remains trusted until it is retired.")
    add("retire", "Trust only the newest authority.")
    return parser


if __name__ == "__main__":
    sys.exit(main())
