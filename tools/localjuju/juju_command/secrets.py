"""Juju's secret commands: add, update, grant and remove user secrets, and show any secret."""

from __future__ import annotations

from pathlib import Path

import yaml

from localjuju.client import ClientError
from localjuju.juju_command import options


def add_secret(words: list[str]) -> None:
    """Add a user secret."""
    args = _content_parser("add-secret").parse_intermixed_args(words)
    content = _content(args.content, args.file)
    print(options.client(args.model).call("add-secret", name=args.secret, content=content, info=args.info))


def update_secret(words: list[str]) -> None:
    """Update a user secret."""
    parser = _content_parser("update-secret")
    parser.add_argument("--name", default="")
    parser.add_argument("--auto-prune", action="store_true", help="remove old revisions that no unit tracks")
    args = parser.parse_intermixed_args(words)
    changes = {"content": _content(args.content, args.file), "info": args.info, "name": args.name}
    options.client(args.model).call("update-secret", secret=args.secret, auto_prune=args.auto_prune, **changes)


def remove_secret(words: list[str]) -> None:
    """Remove a user secret, or one of its revisions."""
    parser = _parser("remove-secret")
    parser.add_argument("--revision", type=int)
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("remove-secret", secret=args.secret, revision=args.revision)


def grant_secret(words: list[str]) -> None:
    """Grant applications access to a user secret."""
    _change_access("grant-secret", words)


def revoke_secret(words: list[str]) -> None:
    """Revoke applications' access to a user secret."""
    _change_access("revoke-secret", words)


def _change_access(command: str, words: list[str]) -> None:
    parser = _parser(command)
    parser.add_argument("applications", help="a comma-separated list")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call(command, secret=args.secret, apps=args.applications.split(","))


def secrets(words: list[str]) -> None:
    """List all secrets."""
    parser = options.Parser("secrets", formats=("tabular", "json", "yaml"))
    parser.add_argument("--owner", default="", help="a tag, such as application-web")
    args = parser.parse_args(words)
    shape = options.client(args.model).call("secrets", owner=args.owner)
    rows = [("ID", "Name", "Owner", "Revision")]
    rows += [(key, secret.get("name", "-"), secret["owner"], secret["revision"]) for key, secret in shape.items()]
    options.show(shape, args.format, "".join("{:21} {:15} {:15} {}\n".format(*row) for row in rows))


def show_secret(words: list[str]) -> None:
    """Show a secret."""
    parser = _parser("show-secret", ("yaml", "json"))
    parser.add_argument("--reveal", action="store_true")
    parser.add_argument("-r", "--revision", type=int)
    parser.add_argument("--revisions", action="store_true")
    args = parser.parse_intermixed_args(words)
    if args.revisions and (args.reveal or args.revision):
        raise options.BadUsage("--revisions cannot be used with --reveal or --revision")
    params = {"reveal": args.reveal, "revision": args.revision, "revisions": args.revisions}
    shape = options.client(args.model).call("show-secret", secret=args.secret, **params)
    if args.reveal and args.format == "yaml":  # Only Juju's JSON has the key Data.
        shape = {key: secret | {"content": secret["content"]["Data"]} for key, secret in shape.items()}
    options.show(shape, args.format)


def _parser(command: str, formats: tuple[str, ...] = ()) -> options.Parser:
    parser = options.Parser(command, formats=formats)
    parser.add_argument("secret", help="a name or a URI")
    return parser


def _content_parser(command: str) -> options.Parser:
    parser = _parser(command)
    parser.add_argument("content", nargs="*", help="key=value, key#base64=value or key#file=path")
    parser.add_argument("--file", default="", help="a YAML file with keys and values")
    parser.add_argument("--info", default="", help="a description")
    return parser


def _content(words: list[str], file: str) -> dict[str, str]:
    """Merge the YAML file with the `key=value` words. The value of a `key#file` is replaced by that file's content."""
    try:
        loaded = yaml.safe_load(Path(file).read_text()) if file else {}
        if not isinstance(loaded, dict):
            raise ClientError(f"{file} does not contain a map of keys to values")
        entries = {str(key): str(value) for key, value in loaded.items()} | options.pairs(words)
        return {
            key.removesuffix("#file"): Path(value).expanduser().read_text() if key.endswith("#file") else value
            for key, value in entries.items()
        }
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as error:
        raise ClientError(f"cannot read the secret's content: {error}") from None
