"""Juju's commands for the relations between applications."""

from __future__ import annotations

from localjuju.juju_command import options


def integrate(words: list[str]) -> None:
    """Relate two applications."""
    parser = _parser("integrate")
    parser.refuse("--via")
    _call("integrate", parser, words)


relate = integrate


def remove_relation(words: list[str]) -> None:
    """Remove the relation between two applications."""
    parser = _parser("remove-relation")
    parser.refuse("--force", value=False)
    _call("remove-relation", parser, words)


def _parser(command: str) -> options.Parser:
    parser = options.Parser(command)
    parser.add_argument("application", nargs=2, help="APP or APP:ENDPOINT")
    return parser


def _call(verb: str, parser: options.Parser, words: list[str]) -> None:
    args = parser.parse_intermixed_args(words)
    first, second = args.application
    options.client(args.model).call(verb, first=first, second=second)
