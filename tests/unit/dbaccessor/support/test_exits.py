"""A daemon exits after an error that would leave it hanging, but a user's program doesn't."""

import subprocess
import sys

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
    assert run("exits.exit_within(0.0)" + LOST_CALLBACK).returncode == 0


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
exits.exit_within(0.01)
threading.Event().wait()
""")

    assert done.returncode == 1
    assert "did not stop in time" in done.stderr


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
