"""Prints the Python names that a release made public: `python released_api.py FOLDER`, for an unpacked release.

The names come from its site, its manual and examples, its entry points and its packages' `__all__`. Each line has one
name, with the parameters if it is a function or class. tests/unit/test_released_api.py checks the stored output.
"""

import contextlib
import html
import inspect
import pkgutil
import re
import subprocess
import sys
import tomllib
import zlib
from pathlib import Path

PACKAGES = ("dbaccessor", "controller")
DOTTED = re.compile(r"\b(?:dbaccessor|controller)(?:\.\w+)+(?::\w+)?")
IMPORT = re.compile(r"from ((?:dbaccessor|controller)[\w.]*) import ([\w, ]+)")


def resolve(name):
    """Return the object that the name refers to, or None for an attribute that only instances have."""
    try:
        return pkgutil.resolve_name(name)
    except AttributeError:
        owner, _, attribute = name.rpartition(".")
        if attribute in getattr(pkgutil.resolve_name(owner), "__annotations__", ()):
            return None
        raise


def parameters(found):
    """Return the parameters as words: `name=` has a default, and those after `*` or `*args` take only keywords."""
    if not callable(found):
        return []
    try:
        signature = inspect.signature(found)
    except ValueError:
        return []  # Its constructor is that of a builtin.
    bare = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else 0)
        for each in signature.parameters.values()
    ]
    return str(inspect.Signature(bare)).strip("()").replace("=0", "=").replace(",", "").split()


def texts(root):
    # The other tables name internal modules, for the linters.
    yield str(tomllib.loads((root / "pyproject.toml").read_text())["project"])
    for pattern in ("README.md", "lib/*/README.md", "docs/**/*.md", "docs/examples/**/*.py"):
        for page in root.glob(pattern):
            yield page.read_text()
    if (root / "docs/conf.py").exists():
        site = root / "site"
        subprocess.run([sys.executable, "-m", "sphinx", "-q", root / "docs", site], check=True)
        *_, inventory = (site / "objects.inv").read_bytes().split(b"\n", 4)
        yield zlib.decompress(inventory).decode()
        yield html.unescape(re.sub("<.*?>", "", (site / "reference/python.html").read_text()))


def names_in(text):
    yield from (name.replace(":", ".") for name in DOTTED.findall(text))
    for module, imported in IMPORT.findall(text):
        for name in re.findall(r"\w+", imported):
            yield f"{module}.{name}"
            yield from (f"{module}.{used}" for used in re.findall(rf"\b{name}\.\w+", text))


def main(root):
    sys.path.insert(0, str(root / "lib"))
    names = {name for text in texts(root) for name in names_in(text)}
    for package in PACKAGES:
        names.update(f"{package}.{name}" for name in getattr(resolve(package), "__all__", ()))
    for name in sorted(names):
        with contextlib.suppress(AttributeError, ValueError):  # It names a file, such as controller.conf.
            print(name, *parameters(resolve(name)))


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
