"""A daemon exits after an error that would leave it hanging, but a user's program doesn't."""

import re
import subprocess
import sys
from pathlib import Path

from system import preloaded

PREAMBLE = """
import asyncio, os, resource, socket, threading, time
from dbaccessor.support import exits
def fail(kind):
    raise kind
"""
LOST_CALLBACK = """
async def main():
    exits.watch_loop(loop := asyncio.get_running_loop())
    loop.call_soon(fail, MemoryError)
    await asyncio.sleep(0)
asyncio.run(main())
"""


def run(program):
    line = [sys.executable, "-c", PREAMBLE + program]
    return subprocess.run(line, env=preloaded.environment(), capture_output=True, text=True, timeout=60)


def test_thread_that_dies_while_it_starts_exits_the_process():
    done = run("""
exits.enable()
thread = threading.Thread(target=int)
thread.start()
thread.join()
while len(os.listdir("/proc/self/task")) > 2:  # The next thread reuses this one's stack, but needs a new frame.
    time.sleep(0.01)
resource.setrlimit(resource.RLIMIT_AS, (0, 0))
threading.Thread(target=int).start()
""")

    assert done.returncode == 1, done.stderr
    assert "ran out of memory" in done.stderr


def test_other_unraisable_exceptions_are_printed():
    done = run("""
import sys
printed = threading.Event()
sys.unraisablehook = lambda event: (sys.__unraisablehook__(event), printed.set())
exits.enable()
type("Broken", (), {"__del__": lambda _: fail(ValueError)})()
assert printed.wait(30)
""")

    assert done.returncode == 0
    assert "ValueError" in done.stderr


def test_callback_without_memory_exits_only_a_daemon():
    assert "ran out of memory" in run("exits.enable()" + LOST_CALLBACK).stderr
    assert run("exits._STOP_SECONDS = 0.0; exits.begin_stop()" + LOST_CALLBACK).returncode == 0


def test_plugins_callback_without_memory_does_not_exit_controllerd():
    done = run("""
from controller.plugins import isolation
async def main():
    exits.watch_loop(loop := asyncio.get_running_loop(), isolation.is_plugin_callback)
    isolation.Isolation("greedy").call(loop.call_soon, bytearray, 1 << 50)
    await asyncio.sleep(0)
exits.enable()
isolation.run(main())
""")

    assert done.returncode == 0
    assert "MemoryError" in done.stderr


def test_process_that_does_not_stop_in_time_exits_although_a_log_handler_is_blocked():
    done = run("""
import logging
(handler := logging.StreamHandler()).acquire()
exits.enable()
exits._FAILURE_SECONDS = 0.01
exits.begin_stop(has_failed=True)
threading.Event().wait()
""")

    assert done.returncode == 1
    assert "did not stop in time" in done.stderr


LIMITS_CPU_TIME = """
import signal
from dbaccessor.member import watchdog
watchdog.enable()
def burn(seconds):
    end = time.process_time() + seconds
    while time.process_time() < end:
        pass
"""


def test_process_that_renews_its_cpu_limit_in_time_has_no_exit_pending():
    """The margin is wide because the timer counts whole scheduler ticks, and can run fast on a busy machine."""
    done = run(f"""{LIMITS_CPU_TIME}
exits.limit_cpu_time(1)
burn(0.3)
exits.limit_cpu_time(60)
burn(1)
assert signal.alarm(0) == 0
""")

    assert (done.returncode, done.stderr) == (0, "")


def test_process_exits_as_soon_as_its_stacks_are_dumped():
    done = run(f"{LIMITS_CPU_TIME}exits.limit_cpu_time(0.05); burn(0.25)")

    assert done.returncode == 1
    assert re.search("in burn.*event loop is blocked", done.stderr, re.DOTALL)


def test_restarted_process_has_no_cpu_limit():
    done = run(f"""{LIMITS_CPU_TIME}
import sys
exits.limit_cpu_time(60)
exits.restart([sys.executable, "-c", "import signal; print(signal.getitimer(signal.ITIMER_PROF)[0])"])
""")

    assert done.stdout == "0.0\n"


def test_only_this_module_exits_a_daemon():
    library = Path(__file__).parents[4] / "lib"
    calls = re.compile(r"\bos\.(_exit|abort|exec\w+)\(|signal\.(alarm|setitimer)\(")

    callers = {path.relative_to(library).as_posix() for path in library.rglob("*.py") if calls.search(path.read_text())}

    assert callers == {
        "dbaccessor/support/exits.py",
        # These are the main programs of other processes.
        "dbaccessor/embedded/launcher.py",
        "controller/jobs/runner.py",
        "controller/plugins/import_check.py",
        "dbaccessor/frameworks/matching/matcher.py",
    }


def test_failure_to_accept_connections_is_logged_once():
    done = run("""
async def main():
    exits.watch_loop(asyncio.get_running_loop())
    server = await asyncio.start_server(print, "127.0.0.1")
    client = socket.create_connection(server.sockets[0].getsockname())
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
    await asyncio.sleep(0.01)
    os._exit(0)
exits.enable()
asyncio.run(main())
""")

    assert done.stderr.count("Too many open files") == 1
