"""The file agent.conf: updates are atomic, locked, and skipped when nothing changes."""

from __future__ import annotations

import fcntl
import os
import stat
import time
from pathlib import Path

import pytest

from controller.api.agent import agent_conf
from controller.api.agent.agent_conf import BadAgentConf
from controller.api.agent.conf_file import AgentConfFile
from controller.api.scopes import HostPort
from message_facts import with_facts
from system import preloaded

ROOT = Path(__file__).parents[5]
A, B = HostPort("10.0.0.1", 17070), HostPort("10.0.0.2", 17070)
TEXT = "# format 2.0\ntag: machine-0\nfuture: x\napiaddresses:\n- 10.0.0.1:17070\napipassword: secret\n"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "agent.conf"
    path.write_text(TEXT)
    path.chmod(0o600)
    return path


def names(path: Path) -> set[str]:
    return {entry.name for entry in path.parent.iterdir()}


def test_update_writes_the_whole_file_with_mode_0600(path: Path):
    conf, written = AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, [(A,), (B,)]))

    assert written
    assert path.read_text() == conf.text
    assert conf.apiaddresses == (A, B)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.with_name("agent.conf.lock").stat().st_mode) == 0o600
    assert names(path) == {"agent.conf", "agent.conf.lock"}


def test_an_equal_set_is_not_rewritten(path: Path):
    before = path.stat()

    conf, written = AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, [(A,)]))

    after = path.stat()
    assert not written
    assert conf.text == TEXT
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_update_fixes_the_mode_without_rewriting_the_file(path: Path):
    path.chmod(0o644)
    before = path.stat()

    AgentConfFile(path).update(lambda c: c)

    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert path.stat().st_mtime_ns == before.st_mtime_ns


def test_a_change_that_is_refused_leaves_the_file(path: Path):
    with pytest.raises(BadAgentConf, match="has no address"):
        AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, []))

    assert path.read_text() == TEXT


def test_a_newer_format_is_left_alone_and_the_file_is_named(path: Path):
    path.write_text(TEXT.replace("2.0", "3.0"))

    with pytest.raises(BadAgentConf, match=r"agent\.conf: format 3\.0 is newer"):
        AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, [(B,)]))

    assert path.read_text() == TEXT.replace("2.0", "3.0")


def test_unreadable_file_raises_bad_agent_conf_with_the_reason(tmp_path: Path):
    file = AgentConfFile(tmp_path / "agent.conf")
    with pytest.raises(BadAgentConf, match="does not exist: run `hactl enrol-machine"):
        file.read()
    file.path.mkdir()
    with pytest.raises(BadAgentConf, match="cannot be read"):
        file.read()
    file.path.rmdir()
    file.path.write_bytes(b"# format 2.0\ntag: \xff\n")
    with pytest.raises(BadAgentConf, match="is not valid UTF-8"):
        file.read()
    file.path.write_bytes(b"# format 2.0\n#" + b"x" * (1 << 20))
    with pytest.raises(BadAgentConf, match="larger than"):
        file.read()


def test_lock_timeout_names_the_lock_file(path: Path):
    lock = path.with_name("agent.conf.lock")
    with lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)

        with pytest.raises(BadAgentConf, match=r"another process has locked .*agent\.conf\.lock for 0\.1 s"):
            AgentConfFile(path).update(lambda c: c, limit_seconds=0.1)

    AgentConfFile(path).update(lambda c: c, limit_seconds=0.1)


def test_update_replaces_a_leftover_temporary_file(path: Path):
    path.with_name(".agent.conf.new").write_text("half of")

    AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, [(B,)]))

    assert AgentConfFile(path).read().apiaddresses == (B,)
    assert names(path) == {"agent.conf", "agent.conf.lock"}


def test_full_disk_leaves_the_old_file_intact(path: Path, monkeypatch: pytest.MonkeyPatch):
    def full(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)

    with pytest.raises(BadAgentConf, match=with_facts("written", "No space left on device")):
        AgentConfFile(path).update(lambda c: agent_conf.with_servers(c, [(B,)]))

    assert path.read_text() == TEXT
    assert names(path) == {"agent.conf", "agent.conf.lock"}


def test_update_keeps_a_symlink(path: Path, tmp_path: Path):
    link = tmp_path / "elsewhere" / "agent.conf"
    link.parent.mkdir()
    link.symlink_to(path)

    AgentConfFile(link).update(lambda c: agent_conf.with_servers(c, [(B,)]))

    assert link.is_symlink()
    assert AgentConfFile(path).read().apiaddresses == (B,)


def writer(path: Path, *number: str) -> preloaded.Process:
    search = os.pathsep.join(str(ROOT / folder) for folder in ("lib", "tests/support"))
    return preloaded.start(
        "programs.agent_conf_writer", [str(path), *number], {**os.environ, "PYTHONPATH": search}, (0, 1, 2)
    )


def test_concurrent_writers_lose_no_change(path: Path):
    running = [writer(path, str(n)) for n in range(6)]

    assert [process.wait(60) for process in running] == [0] * 6

    hosts = {address.host for address in AgentConfFile(path).read().apiaddresses}
    assert hosts == {"10.0.0.1"} | {f"10.1.{p}.{n}" for p in range(6) for n in range(5)}


def test_file_stays_whole_for_readers_and_after_a_killed_writer(path: Path):
    file = AgentConfFile(path)
    for round_ in range(3):
        rewriting = writer(path)
        try:
            seen: set[str] = set()
            deadline = time.monotonic() + 30
            while len(seen) < 20 + round_:
                assert time.monotonic() < deadline, f"only {len(seen)} different files"
                conf = file.read()
                assert conf.apiaddresses
                assert "future: x\n" in conf.text
                seen.add(conf.text)
        finally:
            rewriting.kill()
            rewriting.wait(10)
        assert file.read().apiaddresses
        _, written = file.update(lambda c, n=round_: agent_conf.with_passwords(c, f"p{n}", ""), limit_seconds=1)
        assert written, "the lock of a killed writer is released"
