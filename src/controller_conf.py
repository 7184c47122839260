"""Renders and writes controller.conf.

`dbaccessor.conf` reads this file and defines its format. Before `write` replaces the file, it parses the new text, and
keeps the old file unless the result is exactly the intended values. It also keeps the old file if the new values are
not a valid successor, for example because their generation is lower (`conf.successor_problem`).
"""

from __future__ import annotations

import functools
import stat
from pathlib import Path

import jinja2
import yaml

from dbaccessor import conf
from dbaccessor.support import files
from dbaccessor.support.text import reader

_TEMPLATES = Path(__file__).parent / "templates"
_MODE = 0o600


class NotRendered(Exception):
    """controller.conf was left unchanged. The message gives the reason in one sentence."""


@functools.cache
def environment() -> jinja2.Environment:
    """Return the Jinja environment for the charm's templates. Undefined variables are errors."""
    templates = jinja2.Environment(  # No autoescape: the files are YAML, INI and shell, not HTML.
        loader=jinja2.FileSystemLoader(_TEMPLATES),
        undefined=jinja2.StrictUndefined,
        keep_trailing_newline=True,
        autoescape=False,
    )
    templates.filters["quoted"] = _quote
    return templates


def render(view: conf.ControllerConf) -> str:
    """Return the text for `view`. Raises NotRendered if parsing the text does not return exactly `view`."""
    extra = yaml.safe_dump(view.extra, sort_keys=True) if view.extra else ""
    text = environment().get_template("controller.conf.j2").render(conf=view, extra=extra)
    try:
        parsed = conf.parse(text)
    except conf.BadConf as error:
        raise NotRendered(f"the rendered {conf.FILE_NAME} is not valid: {error}") from error
    if parsed != view:
        raise NotRendered(f"the rendered {conf.FILE_NAME} does not contain the intended values")
    return text


def read(state_dir: Path) -> conf.ControllerConf | None:
    """Return the parsed controller.conf, or None if it is missing or unreadable."""
    try:
        return conf.parse(reader.read(state_dir / conf.FILE_NAME))
    except (FileNotFoundError, reader.Unreadable, conf.BadConf):
        return None


def write(view: conf.ControllerConf, state_dir: Path) -> bool:
    """Write `view` to controller.conf and return whether the file changed. Raises NotRendered, keeping the old file."""
    path = state_dir / conf.FILE_NAME
    old = read(state_dir)
    # Most hooks change no value, and compiling the template would be a noticeable part of their time.
    if old == view and stat.S_IMODE(path.stat().st_mode) == _MODE:
        return False
    text = render(view)
    if problem := conf.successor_problem(old, view):
        raise NotRendered(problem)
    return files.replace(path, text.encode(), mode=_MODE)


def _quote(text: str) -> str:
    """Return `text` as a YAML string, even if it looks like a number, a boolean or a null."""
    return yaml.safe_dump(text, default_style='"', width=1 << 20).rstrip("\n")
