"""localjuju.prerequisites reports what is missing on a machine that cannot host a run."""

from pathlib import Path

import pytest

from localjuju import prerequisites
from message_facts import has_facts


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(prerequisites, "SYSTEM_PATH", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    for name in ("ip", "nft", "mount", "nsenter", "setpriv", "unshare", "perl"):
        (tmp_path / name).touch(mode=0o755)
    return tmp_path


def test_missing_program_is_named_with_its_package(programs: Path):
    (programs / "nft").unlink()

    assert has_facts(prerequisites.problem(), "nft", "apt-get install nftables")


@pytest.mark.parametrize(("status", "what"), [(1, "namespaces"), (77, "a network")])
def test_refusal_is_quoted(programs: Path, status: int, what: str):
    (programs / "unshare").write_text(f"#!/bin/sh\necho not permitted >&2; exit {status}\n")

    assert has_facts(prerequisites.problem(), what, "not permitted")


@pytest.mark.parametrize(
    ("is_root", "value", "end"),
    [
        (False, "1", "sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0"),
        (False, "0", "A container needs --privileged"),
        (True, "1", "container, start it with --privileged"),
    ],
)
def test_remedy_names_a_setting_only_if_it_refuses_this_user(tmp_path: Path, is_root: bool, value: str, end: str):
    (tmp_path / "kernel").mkdir()
    (tmp_path / "kernel/apparmor_restrict_unprivileged_userns").write_text(f"{value}\n")

    assert prerequisites.remedy(is_root, tmp_path).endswith(end)
