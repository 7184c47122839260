"""The process that `dbaccessor.connect` starts: how long it lives, and what it shares with its program."""

import contextlib
import ctypes.util
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.cli import entry_point
from dbaccessor.standalone import settings
from dbaccessor.standalone.program import launching, supervisor
from dbaccessor.state import status_socket
from plugins import library_version, member_processes

LIB = Path(__file__).parents[4] / "lib"
ADDRESS = f"127.88.{os.getpid() % 250}.1"
BEGINNING = f"""
import os, sys, dbaccessor
def connect(**options):
    return dbaccessor.connect(sys.argv[1], {ADDRESS!r}, autocommit=True, wait_seconds=60, **options)
"""
WAITS = "connect(); print('ready'); sys.stdin.read()"
NOBODY = 65534

as_root = pytest.mark.needs("namespaces")


@pytest.fixture
def directory(tmp_path):
    yield tmp_path / "data"
    dbaccessor.close_all()


@pytest.fixture
def start(directory):
    """Return a function that starts a program. It is a worker of this process, unless `under` runs it."""

    def run(code, *, under=(), first="", where=directory, env=None, **options):
        line = [*under, sys.executable, "-u", "-W", "error::RuntimeWarning", "-c", first + BEGINNING + code, str(where)]
        options |= dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        environment = {**os.environ, "PYTHONPATH": str(LIB), **(env or {})}
        program = subprocess.Popen(line, env=environment, text=True, start_new_session=True, **options)
        started.enter_context(program)
        started.callback(kill, program)
        return program

    def kill(program):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(program.pid, signal.SIGKILL)

    with contextlib.ExitStack() as started:
        yield run
    supervisor.stop_if_unused(directory)


def says(program):
    assert select.select([program.stdout], [], [], 90)[0], "the program says nothing"
    return program.stdout.readline().strip() or program.stderr.read()


def finish(program):
    """Return the output of a program that must exit successfully and print no warning."""
    said, logged = program.communicate(timeout=90)
    assert (program.returncode, library_version.without_warning(logged)) == (0, ""), said
    return said.strip()


def until(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def cluster(directory):
    return json.loads(status_socket.ask(directory))["cluster"]


def test_the_program_and_its_member_share_nothing(start, directory, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import os; os.write(2, b'patched' * ('launcher' in str(os.sys.argv)))")
    code = """
import gc, logging, select, signal, socket
def own():
    return sys.getswitchinterval(), gc.get_threshold(), gc.get_freeze_count()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
signal.signal(signal.SIGINT, signal.SIG_IGN)
before, (reading, writing) = own(), os.pipe()
os.set_inheritable(writing, True)
logging.basicConfig(level="INFO", filename="log", format="%(name)s %(message)s")
db = connect()
os.chdir("/")
os.close(writing)
try:
    children = os.waitpid(-1, os.WNOHANG)
except ChildProcessError:
    children = None
is_closed = bool(select.select([reading], [], [], 0)[0])
print(own() == before, "dbaccessor.dqlite.native" in sys.modules, is_closed, children)
sys.stdin.read()
print(db.execute("SELECT 7").scalar())
"""
    preloaded = {"LD_PRELOAD": ctypes.util.find_library("sqlite3"), "PYTHONPATH": f"{LIB}:{tmp_path}"}
    program = start(code, under=member_processes.SHELL, where="data", cwd=tmp_path, env=preloaded)
    assert says(program) == "True False True None"
    member = Path("/proc", str(member_processes.only(directory)))

    assert os.getpgid(int(member.name)) != program.pid and (member / "cwd").readlink() == Path("/")
    assert b"LD_PRELOAD" not in (member / "environ").read_bytes()
    assert "SigBlk:\t0000000000000000" in (member / "status").read_text()
    assert finish(program) == "7"
    assert member_processes.below(directory) == [] and (directory / "member.stderr").read_text() == ""
    assert "dbaccessor.member.worker bootstrap" in (tmp_path / "log").read_text()


def test_a_program_without_a_framework_can_define_regexp(start):
    code = """
import re
db = connect()
db.create_function("regexp", 2, lambda pattern, value: value is not None and bool(re.search(pattern, str(value))))
print(*db.execute("SELECT 'ab' REGEXP 'b', 12 REGEXP '3'").fetchone())
"""

    assert finish(start(code)) == "1 0"


def test_close_all_stops_the_member_unless_another_program_uses_it(start, directory):
    dbaccessor.connect(directory, ADDRESS)
    member = member_processes.only(directory)
    other = start(WAITS)
    assert says(other) == "ready"

    dbaccessor.close_all()
    other.kill()
    other.wait()
    dbaccessor.connect(directory, ADDRESS)
    assert member_processes.only(directory) == member
    dbaccessor.close_all()

    assert not (directory / "users.socket").exists()
    shutil.rmtree(directory)


@pytest.mark.long
def test_member_exits_after_its_client_is_killed_although_a_forked_child_survives(start, directory):
    program = start("connect(); os.fork() and print('ready'); sys.stdin.read()")
    assert says(program) == "ready"

    program.kill()

    member_processes.require_none(directory)
    os.killpg(program.pid, 0)


def test_forked_child_is_not_a_client_until_it_connects(start, directory):
    code = """
connect()
if os.fork():
    dbaccessor.close_all()
    print("closed")
    os.wait()
else:
    input()
    print(connect().execute("SELECT 7").scalar())
"""
    program = start(code, first="import warnings; warnings.simplefilter('ignore', DeprecationWarning)")
    assert says(program) == "closed"
    member_processes.require_none(directory, 5)

    print(file=program.stdin, flush=True)
    assert finish(program) == "7"


@pytest.mark.skipif(sys.version_info >= (3, 13), reason="after such a fork, Python 3.13 can crash in any lock")
def test_worker_exits_normally_after_a_fork_that_bypasses_pythons_hooks(start):
    """The crash that this guards against depends on what is left on the stacks of the parent's threads."""
    code = """
import ctypes
connect().execute("CREATE TABLE t (a)")
for _ in range(3):
    if not (worker := ctypes.PyDLL(None).fork()):
        sys.addaudithook(lambda event, _: event == "sys._current_frames" and print("inspects dead threads"))
        connect().execute("INSERT INTO t VALUES (1)")
        sys.exit()
    print(os.waitpid(worker, 0)[1])
print(connect().execute("SELECT count(*) FROM t").scalar())
"""
    assert finish(start(code, under=member_processes.SHELL)).split() == ["0", "0", "0", "3"]


def test_finalizers_can_write_after_a_fork_that_bypasses_pythons_hooks_if_the_parent_had_no_threads(start):
    code = """
import ctypes, dbaccessor.sqlite3
class Buffer:
    def __del__(self):
        self.db.execute("CREATE TABLE t AS SELECT 7")
if not (worker := ctypes.PyDLL(None).fork()):
    import threading
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    buffer = Buffer()
    buffer.db = connect()
    sys.exit()
print(os.waitpid(worker, 0)[1], connect().execute("SELECT * FROM t").scalar())
"""
    assert finish(start(code, under=member_processes.SHELL)) == "0 7"


def test_a_crashed_member_starts_again_and_the_program_learns_why(directory, caplog):
    db = dbaccessor.connect(directory, ADDRESS, autocommit=True, wait_seconds=60)
    db.execute("CREATE TABLE t AS SELECT 7")

    os.kill(first := member_processes.only(directory), signal.SIGABRT)
    until(lambda: "has exited: Fatal Python error: Aborted" in caplog.text)
    assert db.execute("SELECT * FROM t").scalar() == 7

    (directory / "controller.conf").write_text("[")
    os.kill(member_processes.only(directory, other_than=first), signal.SIGKILL)
    until(lambda: "it was killed" in caplog.text and "controller.conf is not valid" in caplog.text)
    with pytest.raises(dbapi.Unavailable, match=r"controller\.conf is not valid"):
        dbaccessor.connect(directory, ADDRESS, wait_seconds=0.5).execute("SELECT 1")
    (directory / "controller.conf").unlink()
    assert db.execute("SELECT * FROM t").scalar() == 7


def test_crash_during_another_programs_connect_is_not_a_startup_failure(directory):
    dbaccessor.connect(directory, ADDRESS)
    os.kill(member := member_processes.only(directory), signal.SIGSTOP)
    until(lambda: "State:\tT" in Path(f"/proc/{member}/status").read_text())
    other, failures = supervisor.Supervisor(settings.parse(directory, ADDRESS, None), directory), set()

    os.kill(member, signal.SIGABRT)
    os.kill(member, signal.SIGCONT)

    until(lambda: failures.add(other.failure) or other.is_prepared())
    other.leave("stop")
    assert failures == {None}


@pytest.mark.long
def test_a_program_that_freezes_while_it_starts_the_member_does_not_block_the_directory(directory):
    frozen, its = socket.socketpair()
    with frozen, its:
        assert launching.launch(settings.parse(directory, ADDRESS, None), directory, its, contextlib.nullcontext())

        assert dbaccessor.connect(directory, ADDRESS, start_seconds=30).execute("SELECT 7").scalar() == 7


def test_new_arguments_apply_when_the_last_program_with_the_old_ones_has_gone(start, directory):
    def domain():
        with contextlib.suppress(OSError, ValueError, TypeError, IndexError):
            return cluster(directory)["members"][0]["failure-domain"]

    old = start("connect(failure_domain='old'); print('ready'); sys.stdin.read()")
    assert says(old) == "ready"
    dbaccessor.connect(directory, ADDRESS, failure_domain="new")
    assert domain() == "old"

    finish(old)

    until(lambda: domain() == "new")


@pytest.mark.long
def test_lingering_member_does_not_get_in_the_way(start, directory, tmp_path, capsys):
    def leave_one(where):
        finish(start("connect().execute('CREATE TABLE IF NOT EXISTS t (a)')", where=where))
        assert member_processes.below(where)

    leave_one(tmp_path / "same-port")
    leave_one(directory)
    member_processes.require_none(tmp_path / "same-port", 1)
    (tmp_path / "junk").write_text("junk")
    entry_point.main(["restore", str(directory), str(tmp_path / "junk"), "--put-aside"])
    assert "stop it first" not in capsys.readouterr().err

    leave_one(directory)
    directory.rename(tmp_path / "moved")
    member_processes.require_none(directory, 5)
    assert not directory.exists()


def test_startup_errors_reach_the_caller(directory, monkeypatch, tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(dbapi.ProgrammingError, match=r"cannot start: .*Not a directory"):
        dbaccessor.connect(tmp_path / "file" / "data", ADDRESS)

    monkeypatch.setenv("HA_CONTROLLER_LIBDQLITE", "/none")
    with pytest.raises(dbapi.OperationalError, match="/none cannot be loaded"):
        dbaccessor.connect(directory, ADDRESS)

    (tmp_path / "cffi.py").write_text("raise ImportError('cffi is broken')")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(dbapi.ProgrammingError, match="cffi is broken"):
        dbaccessor.connect(directory, ADDRESS)


def test_a_server_that_embeds_python_finds_the_interpreter_and_a_late_framework_is_loaded(start):
    code = """
sys.executable = "/usr/bin/uwsgi"
connect()
import dbaccessor.frameworks.dialect
print(connect(database="other").execute("SELECT 'abc' REGEXP 'b'").scalar())
"""
    assert finish(start(code)) == "1"


@pytest.mark.parametrize("is_patched_first", [True, pytest.param(False, marks=pytest.mark.long)])
def test_under_gevent_a_waiting_query_blocks_no_other_greenlet(start, is_patched_first):
    patch = "import gevent.monkey; gevent.monkey.patch_all()\n"
    preload = "import dbaccessor.dbapi.connecting, warnings; warnings.simplefilter('ignore')\n"
    code = """
import asyncio, gevent
holder, waiter = (greenlet.get() for greenlet in [gevent.spawn(connect) for _ in range(2)])
assert asyncio._get_running_loop() is None  # Django would refuse every query.
holder.execute("CREATE TABLE t (a)")
with holder.transaction():
    holder.execute("INSERT INTO t VALUES (1)")
    waiting = gevent.spawn(waiter.execute, "INSERT INTO t VALUES (2)")
    gevent.sleep(1)
    assert not waiting.ready()
waiting.get()
if not (child := os.fork()):
    connect().execute("INSERT INTO t VALUES (3)")
    sys.exit()
os.waitpid(child, 0)
print(*(row[0] for row in holder.execute("SELECT a FROM t")))
"""
    first = patch if is_patched_first else preload + patch

    assert finish(start(code, first=first, under=member_processes.SHELL)) == "1 2 3"


def test_under_gevent_a_program_that_has_nothing_else_to_do_waits_for_a_slow_thread(start):
    """gevent raises LoopExit when no greenlet can run, even if a thread would wake one."""
    code = """
import asyncio, gevent.monkey
from dbaccessor.client.sync import loop_thread
pause, new = gevent.monkey.get_original("time", "sleep"), asyncio.new_event_loop
asyncio.new_event_loop = lambda: pause(0.2) or new()
thread = loop_thread.LoopThread("slow")
thread.loop.call_soon_threadsafe(pause, 0.2)
thread.stop()
print(thread.loop.is_closed())
"""
    assert finish(start(code, first="import gevent.monkey; gevent.monkey.patch_all()\n")) == "True"


@as_root
def test_a_user_without_root_runs_a_member_before_and_after_root_has_used_its_directory(start):
    def service(code):
        return start(code, where=data, user=NOBODY, group=NOBODY, extra_groups=[], cwd="/")

    def as_root_too():
        assert dbaccessor.connect(data, ADDRESS).execute("SELECT * FROM t").scalar() == 7
        until(lambda: entry_point.main(["ready", str(data)]) == 0)
        for command, *words in (["status"], ["sql", "SELECT 1"], ["backup", backup]):
            assert entry_point.main([command, str(data), *words]) == 0
        dbaccessor.close_all()
        for command, *words in (["restore", backup, "--put-aside"], ["import", backup], ["recover"], ["rebuild"]):
            with contextlib.suppress(SystemExit):
                entry_point.main([command, str(data), *words])
        assert {path: path.lstat().st_uid for path in (data, *data.rglob("*")) if path.lstat().st_uid != NOBODY} == {}

    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        stack.callback(member_processes.kill, Path(name))
        stack.callback(dbaccessor.close_all)
        os.chown(name, NOBODY, NOBODY)
        data, backup = Path(name, "new", "data"), f"{name}/backup.tar"
        # If the user may not run this Python, `env` exits with 126. Without it, subprocess would raise.
        if subprocess.run(["env", sys.executable, dbaccessor.__file__], user=NOBODY, cwd="/").returncode:
            pytest.skip("another user cannot run this Python, or read this checkout")
        dbaccessor.connect(data, ADDRESS, autocommit=True).execute("CREATE TABLE t AS SELECT 7")
        dbaccessor.close_all()
        as_root_too()

        running = service("print(connect().execute('SELECT * FROM t').scalar()); sys.stdin.read()")
        assert says(running) == "7"
        as_root_too()
        finish(running)


@pytest.fixture
def members(tmp_path):
    with Members(tmp_path, block=89) as made:
        yield made


def join(members, n):
    return f"db = dbaccessor.connect(**{members.arguments(n)!r}, autocommit=True)\n"


@pytest.mark.long
def test_busy_threads_and_a_long_c_call_in_the_leaders_program_cause_no_election(start, members):
    code = """
import ctypes, threading
def spin():
    while True:
        pass
print("ready")
input()
for _ in range(4):
    threading.Thread(target=spin, daemon=True).start()
ctypes.PyDLL(None).sleep(2)  # This keeps the GIL.
print("returned")
os._exit(0)
"""
    # The founder leads first. A long latency keeps a busy test machine from causing an election by itself.
    members.start(1, 2, network_latency_ms=100)
    program = start(join(members, 0).replace("autocommit", "network_latency_ms=100, autocommit") + code)
    assert says(program) == members.said(1) == members.said(2) == "ready"
    db = members.connect(autocommit=True)
    db.execute("CREATE TABLE t (a)")
    votes = [(path, path.read_bytes()) for path in members.root.glob("*/dqlite/metadata[12]")]
    assert members.leader() == 0 and len(votes) >= 3

    print(file=program.stdin, flush=True)
    commits = 0
    while not select.select([program.stdout], [], [], 0)[0]:
        commits += db.execute("INSERT INTO t VALUES (1)").rowcount

    assert says(program) == "returned" and commits > 5
    assert votes == [(path, path.read_bytes()) for path, _ in votes]
    supervisor.stop_if_unused(members.root / "0")


@as_root
@pytest.mark.long
@pytest.mark.parametrize("user", ["main program", "worker"])
def test_leadership_is_handed_over_before_a_container_exits(start, members, capfd, user):
    container = ("unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
    supervise = "if os.fork():\n    os.wait()\n    os._exit(0)\n" * (user == "worker")
    members.start(1, 2)
    program = start(supervise + join(members, 0) + "print('ready'); sys.stdin.read()", under=container)
    assert says(program) == members.said(1) == members.said(2) == "ready"
    assert members.leader() == 0

    finish(program)

    assert members.leader() != 0 and "starting an election" not in capfd.readouterr().err
