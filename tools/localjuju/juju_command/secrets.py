"""Juju's commands for secrets: add, change, grant and remove those of the user, and show all."""

from __future__ import annotations

from pathlib import Path

import yaml

from localjuju.client import ClientError
from localjuju.juju_command import options


def add_secret(words: list[str]) -> None:
    """Add a user secret."""
    chosen = _content_parser("add-secret").parse_intermixed_args(words)
    content = _content(chosen.content, chosen.file)
    print(options.client(chosen.model).call("add-secret", name=chosen.secret, content=content, info=chosen.info))


def update_secret(words: list[str]) -> None:
    """Update a user secret."""
    parser = _content_parser("update-secret")
    parser.add_argument("--name", default="")
    parser.add_argument("--auto-prune", action="store_true", help="remove old revisions that no unit tracks")
    chosen = parser.parse_intermixed_args(words)
    changes = {"content": _content(chosen.content, chosen.file), "info": chosen.info, "name": chosen.name}
    options.client(chosen.model).call("update-secret", secret=chosen.secret, auto_prune=chosen.auto_prune, **changes)


def remove_secret(words: list[str]) -> None:
    """Remove a user secret, or one of its revisions."""
    parser = _parser("remove-secret")
    parser.add_argument("--revision", type=int)
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call("remove-secret", secret=chosen.secret, revision=chosen.revision)


def grant_secret(words: list[str]) -> None:
    """Grant applications access to a user secret."""
    _change_access("grant-secret", words)


def revoke_secret(words: list[str]) -> None:
    """Revoke applications' access to a user secret."""
    _change_access("revoke-secret", words)


def _change_access(command: str, words: list[str]) -> None:
    parser = _parser(command)
    parser.add_argument("applications", help="a comma-separated list")
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call(command, secret=chosen.secret, apps=chosen.applications.split(","))


def secrets(words: list[str]) -> None:
    """List all secrets."""
    parser = options.Parser("secrets", formats=("tabular", "json", "yaml"))
    parser.add_argument("--owner", default="", help="a tag, such as application-web")
    chosen = parser.parse_args(words)
    shape = options.client(chosen.model).call("secrets", owner=chosen.owner)
    rows = [("ID", "Name", "Owner", "Revision")]
    rows += [(key, one.get("name", "-"), one["owner"], one["revision"]) for key, one in shape.items()]
    options.show(shape, chosen.format, "".join("{:21} {:15} {:15} {}\n".format(*row) for row in rows))


def show_secret(words: list[str]) -> None:
    """Show a secret."""
    parser = _parser("show-secret", ("yaml", "json"))
    parser.add_argument("--reveal", action="store_true")
    parser.add_argument("-r", "--revision", type=int)
    parser.add_argument("--revisions", action="store_true")
    chosen = parser.parse_intermixed_args(words)
    if chosen.revisions and (chosen.reveal or chosen.revision):
        raise options.BadUsage("--revisions cannot be used with --reveal or --revision")
    asked = {"reveal": chosen.reveal, "revision": chosen.revision, "revisions": chosen.revisions}
    shape = options.client(chosen.model).call("show-secret", secret=chosen.secret, **asked)
    if chosen.reveal and chosen.format == "yaml":  # Only Juju's JSON has the key Data.
        shape = {key: one | {"content": one["content"]["Data"]} for key, one in shape.items()}
    options.show(shape, chosen.format)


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
    """Return the keys and values of the words and the YAML file, with the text of each file that they name."""
    try:
        loaded = yaml.safe_load(Path(file).read_text()) if file else {}
        if not isinstance(loaded, dict):
            raise ClientError(f"{file} does not contain a map of keys to values")
        given = {str(key): str(value) for key, value in loaded.items()} | options.pairs(words)
        return {
            key.removesuffix("#file"): Path(value).expanduser().read_text() if key.endswith("#file") else value
            for key, value in given.items()
        }
    except (OSError, UnicodeDecodeError, yaml.YAMLError) as error:
        raise ClientError(f"cannot read the secret's content: {error}") from None
