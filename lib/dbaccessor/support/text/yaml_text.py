"""Parses YAML with errors that are safe to show. PyYAML's errors quote the line, which may hold a password.

PyYAML is loaded at the first use, because most clients import `dbaccessor.conf` without reading any YAML.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any, Final

_QUOTED: Final = re.compile(r""" ?(?!'<[a-z ]+>'|'[:,\]}]')(?<!\S)['"].*""", re.DOTALL)


class NotYaml(ValueError):
    """The text cannot be parsed. The message begins with "not valid YAML" and gives the line number."""


def load(text: str) -> Any:
    import yaml

    with safe_errors():
        return yaml.safe_load(text)


@contextlib.contextmanager
def safe_errors() -> Iterator[None]:
    """Turn each error of PyYAML in the block into NotYaml."""
    import yaml

    try:
        yield
    except yaml.MarkedYAMLError as error:
        line = f" on line {error.problem_mark.line + 1}" if error.problem_mark else ""
        if (error.problem or "").startswith(r"found character '\t'"):
            raise NotYaml(f"not valid YAML{line}: it contains a tab; use spaces instead") from None
        raise NotYaml(f"not valid YAML{line}: {_QUOTED.sub('', error.problem or 'unreadable')}") from None
    except yaml.YAMLError:
        raise NotYaml("not valid YAML: it contains characters that are not allowed") from None
    except RecursionError:
        raise NotYaml("not valid YAML: it is nested too deeply") from None
    except (ValueError, TypeError, AttributeError, LookupError, OverflowError):
        raise NotYaml(
            "not valid YAML: a value looks like a date or a number but is not one; put it in quotes"
        ) from None
