"""Sphinx configuration for the manual. Build the site with `tox -e docs`."""

import sys
from pathlib import Path

ROOT = Path(__file__).parents[1]
sys.path[:0] = [str(ROOT / "lib"), str(ROOT / "docs" / "_ext")]

from dbaccessor import __version__  # noqa: E402

project = "HA Controller"
release = __version__

extensions = ["myst_parser", "sphinx.ext.autodoc", "generated"]
root_doc = "README"
exclude_patterns = ["examples"]
myst_heading_anchors = 4
highlight_language = "none"

default_role = "literal"  # Docstrings put code in single backticks, as Markdown does.
autodoc_member_order = "bysource"
autodoc_default_options = {
    "members": True,
    "undoc-members": True,
}
autodoc_preserve_defaults = True
add_module_names = False
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"{project} {release}"
html_favicon = html_logo = str(ROOT / "icon.svg")
html_show_copyright = html_show_sphinx = False
html_static_path = ["_ext/site.css"]
html_css_files = ["site.css"]
html_extra_path = ["_ext/index.html"]
