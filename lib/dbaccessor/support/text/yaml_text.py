"""Parses YAML with errors that are safe to show. PyYAML's errors quote the line, which may hold a password.

PyYAML is loaded at the first use, because most clients import `dbaccessor.conf` without reading any YAML.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import yaml

_MAX_ALIASED_CHARACTERS: Final = 1 << 20
_QUOTED: Final = re.compile(r""" ?(?!'<[a-z ]+>'|'[:,\]}]')(?<!\S)['"].*""", re.DOTALL)


class NotYaml(ValueError):
    """The text cannot be parsed. The message begins with "not valid YAML" and gives the line number."""


def load(text: str) -> Any:
    import yaml

    root = compose(text, yaml.SafeLoader)
    with _safe_errors():
        return None if root is None else yaml.SafeLoader("").construct_document(root)


def compose(text: str, loader: Any) -> yaml.Node | None:
    """Return the document's tree, or None if it is empty. Raises NotYaml, even if only its aliases are too large."""
    import yaml

    with _safe_errors():
        root: yaml.Node | None = yaml.compose(text, loader)
        size = 0 if root is None else _expanded_size(root, {})
    if size > 2 * len(text) + _MAX_ALIASED_CHARACTERS:
        raise NotYaml(f"not valid YAML: its aliases expand to over {_MAX_ALIASED_CHARACTERS >> 20} MiB; use fewer")
    return root


def _expanded_size(node: yaml.Node, sizes: dict[yaml.Node, int]) -> int:
    """Return about how many characters the node would take without aliases. `sizes` has the nodes measured so far."""
    if isinstance(node.value, str):
        return 1 + len(node.value)
    if node not in sizes:
        children = itertools.chain.from_iterable(item if isinstance(item, tuple) else (item,) for item in node.value)
        sizes[node] = 1 + sum(_expanded_size(child, sizes) for child in children)
    return sizes[node]


@contextlib.contextmanager
def _safe_errors() -> Iterator[None]:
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
