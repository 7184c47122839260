"""The entry point of the `dbaccessor` command."""

from __future__ import annotations

from dbaccessor import errors
from dbaccessor.cli import grammar, interrupts, readiness
from dbaccessor.standalone import paths
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output


def main(arguments: list[str] | None = None) -> int:
    standard_output.set_up()
    try:
        return _run(arguments)
    except errors.Refused as error:
        standard_output.warn(f"dbaccessor: {plain(str(error))}")
        return 1


def _run(arguments: list[str] | None) -> int:
    parser = grammar.make_parser()
    options, rest = parser.parse_known_args(arguments)
    if problem := grammar.place_positionals(options, rest):
        parser.error(problem)
    if not options.directory:
        standard_output.warn(f"dbaccessor: specify the member's state directory, or set {grammar.DIRECTORY_VARIABLE}")
        return 1
    if options.command == "ready":
        try:
            with interrupts.reported():
                return readiness.check(paths.directory(options.directory, "the state directory"))
        except interrupts.Interrupted as error:
            standard_output.warn(f"dbaccessor: {error}")
            return 1
    from dbaccessor.cli import dispatch  # This loads the whole package, which `ready` does not need.

    return dispatch.run(options)
