"""The documentation matches the tree: every file that it names exists, and every link resolves."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

import pytest

import workload
from controller.unit import hold, unix_http
from dbaccessor import conf
from dbaccessor.member import waits
from dbaccessor.network.tls import cert_files
from dbaccessor.state import backup_times, directory_lock, store

ROOT = Path(__file__).parents[2]
PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *ROOT.glob("tools/*/README.md")])

# `src/charm.py` in backticks is a promise. A bare `charm.py` may be any file of that name.
_FILE = re.compile(r"`((?:src|lib|tools|scripts|tests|docs)/[\w./-]+|[\w-]+\.(?:py|toml|ini|yaml|txt))`")
_LINK = re.compile(r"\]\((?!https?://|#)([^)#\s]+)")
_SECTION_LINK = re.compile(r"\]\((?!https?://)([^)#\s]*)#([^)\s]+)\)")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_files_and_links_of_every_page_exist(page: Path):
    text = page.read_text()
    links = {(page.parent / link).resolve() for link in _LINK.findall(text)}

    assert missing(set(_FILE.findall(text))) == []
    assert [str(link) for link in sorted(links) if not link.exists()] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_link_to_a_section_finds_its_heading(page):
    links = _SECTION_LINK.findall(page.read_text())

    assert [(to, name) for to, name in links if name not in anchors(page.parent / (to or page.name))] == []


def test_each_test_in_the_table_of_jujus_design_exists():
    named = set(re.findall(r"`(test_\w+)`", (ROOT / "docs/explanation/controller-ha.md").read_text()))
    files = (ROOT / "tests").rglob("test_*.py")
    defined = {name for path in files for name in re.findall(r"def (test_\w+)", path.read_text())}

    assert named
    assert named - defined == set()


def anchors(page):
    """Return the names that GitHub gives to the headings of a page."""
    prose = re.sub(r"^```.*?^```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)
    headings = re.findall(r"^#+ (.+)$", prose, flags=re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def missing(named: set[str]) -> list[str]:
    return [name for name in sorted(named) if not exists(name)]


def exists(name: str) -> bool:
    if "/" in name:
        return (ROOT / name).exists()
    return (ROOT / name).exists() or any(any((ROOT / tree).rglob(name)) for tree in ("src", "lib", "tools", "tests"))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_page_is_reachable(page: Path):
    if page.parent == ROOT:
        return
    others = (other for other in PAGES if other != page)

    assert any(page.name in other.read_text() for other in others), f"nothing links to {page.name}"


def test_the_reference_of_files_names_every_file_under_the_state_directory():
    text = (ROOT / "docs" / "reference" / "files.md").read_text()
    files = {
        *(store.IDENTITY, store.MEMBERS, store.JOURNAL, store.DB_STATE, waits.LAST_HANDOVER),
        *(conf.FILE_NAME, unix_http.CONTROL, unix_http.CONFIG_CHANGE, directory_lock.LOCK, hold.FILE_NAME),
        backup_times.FILE_NAME,
        *(cert_files.CA, cert_files.CERTIFICATE, cert_files.KEY, cert_files.RETIRED, store.SUMS, workload.RESTART_DUE),
    }
    folders = {f"{store.DATA}/{store.MARKER}"}
    folders |= {f"{name}/" for name in (store.DATA, store.STAGING, store.UNPACKED, cert_files.DIRECTORY)}

    assert [name for name in sorted(files | folders) if f"`{name}`" not in text] == []
    assert f"`{store.ASIDE}/" in text


def test_the_pages_that_code_and_messages_name_exist():
    trees = ("src", "lib", "tools", "scripts", "terraform", ".github")
    sources = [*ROOT.glob("*.yaml"), ROOT / "tox.ini", *(path for tree in trees for path in (ROOT / tree).rglob("*"))]
    texts = (
        path.read_text()
        for path in sources
        if path.is_file() and path.suffix != ".pyc" and path.name != "libdqlite.so.0" and ".egg-info" not in str(path)
    )

    assert missing({name for text in texts for name in re.findall(r"docs/[\w/-]+\.md", text)}) == []


@pytest.mark.parametrize("package", ["dbaccessor", "controller", "controller.engine", "controller.jobs"])
def test_the_site_shows_each_name_that_a_package_exports(package):
    page = (ROOT / "docs/reference/python.md").read_text()
    shown = " ".join(re.findall(rf"<!-- generated: python {package} (.*)-->", page)).split()

    assert set(shown) == set(importlib.import_module(package).__all__) - {"__version__"}
