"""Build the engine and install it into the dbaccessor package.

If a compiler or a source is unavailable, the exit status is 3 and the reason is the only line on standard output.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from engine import recipe
from engine.errors import BuildError, Unavailable


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m engine", description=__doc__)
    parser.add_argument(
        "packages",
        nargs="?",
        type=Path,
        default=Path(__file__).parents[1] / "lib",
        help="the directory that contains the package (default: lib/ in this checkout)",
    )
    parser.add_argument(
        "--check", action="store_true", help="don't build; exit with status 1 if the engine is missing or out of date"
    )
    parser.add_argument(
        "--sanitizer",
        action="store_true",
        help="build with AddressSanitizer and print the library's path, without installing it",
    )
    parser.add_argument(
        "--may-fall-back", action="store_true", help="accept an older SQLite if the pinned one cannot be downloaded"
    )
    options = parser.parse_args()
    packages = options.packages
    is_installed = recipe.is_installed(packages, may_fall_back=options.may_fall_back)
    if options.check:
        sys.exit(not is_installed)
    try:
        if options.sanitizer:
            print(recipe.build(variant=recipe.SANITIZER_FLAGS))
        elif not is_installed:
            recipe.install(recipe.build(may_fall_back=options.may_fall_back), packages)
    except Unavailable as reason:
        print(reason)
        sys.exit(3)
    except (BuildError, OSError) as problem:
        sys.exit(f"engine: {problem}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
