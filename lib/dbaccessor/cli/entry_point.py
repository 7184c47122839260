"""The entry point of the command `dbaccessor`."""

from __future__ import annotations

import sys
from pathlib import Path

from dbaccessor.cli import grammar, interrupts, readiness


def main(arguments: list[str] | None = None) -> int:
    parser = grammar.make_parser()
    options, rest = parser.parse_known_args(arguments)
    if problem := grammar.place_positionals(options, rest):
        parser.error(problem)
    if not options.directory:
        print(f"dbaccessor: give the member's state directory, or set {grammar.DIRECTORY_VARIABLE}", file=sys.stderr)
        return 1
    if options.command == "ready":
        try:
            with interrupts.reported():
                return readiness.check(Path(options.directory))
        except interrupts.Interrupted as error:
            print(f"dbaccessor: {error}", file=sys.stderr)
            return 1
    from dbaccessor.cli import dispatch  # This loads the whole package, which `ready` does not need.

    return dispatch.run(options)
