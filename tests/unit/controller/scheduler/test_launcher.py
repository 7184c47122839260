"""Real supervisors and jobs, without a cluster: how a run ends, and that none of its processes is left."""

import asyncio
import os
import signal
import subprocess
import sys
import sysconfig
import time
from pathlib import Path

import pytest

from controller.jobs import messages
from controller.jobs.messages import Order
from controller.scheduler import broker
from controller.scheduler.cache import Cache
from controller.scheduler.launcher import Launcher
from message_facts import has_facts
from samples import job_files

# Notes the ids of the supervisor, of the job's process, of a child, and of a child that has left the process group.
SPREADS = """
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    children = [subprocess.Popen(["sleep", "60"], start_new_session=leaves).pid for leaves in (False, True)]
    with open(run.settings["pids"] + ".new", "w") as file:
        print(os.getppid(), os.getpid(), *children, file=file)
    os.rename(file.name, run.settings["pids"])
"""


@pytest.fixture(scope="module")
def launcher():
    async def nothing():
        return []

    with job_files.open_folder() as root:
        made = Launcher(Cache(root / "cache"), None)
        asyncio.run(made.cache.fill("empty", nothing))
        yield made


class Trial:
    def __init__(self, launcher, folder):
        self.launcher, self.folder = launcher, folder
        self.deadline, self.stops = time.monotonic() + 60, False

    def on_return(self):
        pass

    def pids(self):
        return list(map(int, (self.folder / "pids").read_text().split()))

    def run(self, body, meanwhile=None, *, head="def", **order):
        """`meanwhile` is called, and may block the event loop, when the job has noted its processes."""
        (self.folder / "work.py").write_text(f"{job_files.HEAD}@job\n{head} work(run):\n    {body.strip()}\n")
        settings = {"pids": str(self.folder / "pids"), **order.pop("settings", {})}
        order = Order(str(self.folder), {"work": "work:work"}, "work", settings, **order)

        async def run():
            async with broker.serving() as dial:
                left = lambda: max(0, self.deadline - time.monotonic())  # noqa: E731
                task = asyncio.create_task(
                    self.launcher.run(
                        order, dial, seconds_left=left, must_stop=lambda: self.stops, on_return=self.on_return
                    )
                )
                while meanwhile and not task.done() and not (self.folder / "pids").exists():
                    await asyncio.sleep(0.01)
                if meanwhile and asyncio.iscoroutine(waiting := meanwhile()):
                    await waiting
                return await task

        return asyncio.run(run())

    def shorten_lease(self):
        self.deadline = time.monotonic() + 0.6
        return asyncio.sleep(0.3)

    def assert_gone_in_time(self, pids):
        """Block the event loop, like a hung controllerd."""
        while any(map(job_files.is_alive, pids)):
            assert time.monotonic() < self.deadline + 2, "a process has outlived the lease"
            time.sleep(0.01)


@pytest.fixture
def trial(launcher):
    with job_files.open_folder() as folder:
        yield Trial(launcher, folder)


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("sys.exit('unknown option')", "SystemExit: unknown option"),
        ("os._exit(0)", "status 0"),
        ("os.abort()", "signal 6 (Aborted)"),
        ("os.killpg(0, signal.SIGKILL)", "signal 9 (Killed)"),
        ("import msgspec", "ModuleNotFoundError: No module named 'msgspec'"),
        ("raise ExceptionGroup('tasks', [OSError('a\\nb')])", "OSError: a\\nb"),
    ],
)
def test_every_failure_of_a_job_is_reported(trial, body, error):
    ending = trial.run(body)

    assert error in ending.error
    assert not ending.was_stopped


@pytest.mark.parametrize("body", ["return 1", "sys.exit(0)"])
def test_job_succeeds_if_it_returns_or_exits_with_0(trial, body):
    assert trial.run(body) == messages.Ending()


def test_the_runtime_has_all_that_sqlalchemys_dialect_imports(launcher):
    """The editable install would supply a missing module, so `-S` keeps it out."""
    path = os.pathsep.join([str(launcher.cache.runtime), sysconfig.get_path("purelib")])
    code = "import sqlalchemy; print(sqlalchemy.create_engine('dbaccessor://', creator=print).dialect.name)"

    assert subprocess.check_output([sys.executable, "-SPBc", code], env={"PYTHONPATH": path}) == b"sqlite\n"


@pytest.mark.needs("root")
def test_job_has_no_privileges_and_nothing_of_controllerds_environment(trial, monkeypatch, tmp_path):
    monkeypatch.setenv("KEY_OF_CONTROLLERD", "1")
    body = f"""
    assert os.getuid() and os.getgid() and not os.getgroups() and not os.access({str(tmp_path)!r}, os.R_OK)
    assert "NoNewPrivs:\\t1" in open("/proc/self/status").read()
    assert "KEY_OF_CONTROLLERD" not in os.environ and os.environ["https_proxy"] == "http://proxy"
    open("file in the working directory", "w")
    raise OSError(os.getcwd())
    """

    home = trial.run(body, environment={"https_proxy": "http://proxy"}).error.removeprefix("OSError: ")

    assert Path(home).name.startswith("job-") and not Path(home).exists()


def test_processes_that_a_job_leaves_behind_are_gone_when_the_run_ends(trial):
    assert trial.run(SPREADS).error is None
    assert not any(map(job_files.is_alive, trial.pids()))


def test_job_is_killed_at_the_deadline_while_controllerd_hangs(trial):
    async def hang():
        await trial.shorten_lease()
        trial.assert_gone_in_time(trial.pids())

    ending = trial.run(SPREADS + "    time.sleep(60)", hang)

    assert "lease" in ending.error
    assert ending.was_stopped


def test_job_is_killed_at_the_deadline_while_its_supervisor_hangs_too(trial):
    async def hang():
        await trial.shorten_lease()
        *in_reach, left_the_group = trial.pids()
        os.kill(left_the_group, signal.SIGKILL)  # Only systemd would find it.
        for pid in in_reach:
            os.kill(pid, signal.SIGSTOP)
        try:
            trial.assert_gone_in_time(in_reach)
        finally:  # A stopped process never ends by itself.
            for pid in filter(job_files.is_alive, in_reach):
                os.kill(pid, signal.SIGKILL)

    assert trial.run(SPREADS + "    time.sleep(60)", hang).was_stopped


@pytest.mark.parametrize(("head", "wait"), [("def", "time.sleep(60)"), ("async def", "await asyncio.sleep(60)")])
def test_stop_lets_the_job_clean_up_and_ends_its_threads(trial, head, wait):
    body = f"""
    threading.Thread(target=time.sleep, args=(60,)).start()
    try:
        open(run.settings["pids"], "w").close()
        {wait}
    finally:
        open(run.settings["pids"], "w").write(str(os.getpid()))
    """

    ending = trial.run(body, lambda: setattr(trial, "stops", True), head=head)

    assert ending.was_stopped and not job_files.is_alive(*trial.pids())


LINGERS = "threading.Thread(target=time.sleep, args=(60,)).start()"
# Tells the test that the function has returned, because only then does the main thread end.
LINGERS_AND_TELLS = """
    def linger():
        threading.main_thread().join()
        open(run.settings["pids"], "w").close()
        time.sleep(60)
    threading.Thread(target=linger).start()
"""


@pytest.mark.parametrize("head", ["def", "async def"])
def test_run_that_has_returned_succeeds_although_it_is_stopped_afterwards(trial, head):
    body = f"import atexit; atexit.register(print, 'flushed'){LINGERS_AND_TELLS}"

    ending = trial.run(body, lambda: setattr(trial, "stops", True), head=head, timeout_seconds=60)

    assert ending.error is None
    assert "flushed" in ending.output and "told to stop" in ending.cut_off


def test_controllerd_learns_of_a_return_before_the_threads_have_ended(trial):
    trial.on_return = lambda: setattr(trial, "stops", True)

    ending = trial.run(LINGERS, timeout_seconds=60)

    assert trial.stops
    assert ending.error is None


@pytest.mark.parametrize("fate", [signal.SIGKILL, signal.SIGSTOP], ids=["dies", "hangs"])
def test_run_that_has_returned_is_cut_off_if_its_supervisor_is_lost_afterwards(trial, fate):
    body = f"""
    with open(run.settings["pids"], "w") as file:
        print(os.getppid(), file=file)
    {LINGERS}
    """
    trial.deadline = time.monotonic() + 4
    trial.on_return = lambda: os.kill(trial.pids()[0], fate)

    ending = trial.run(body, timeout_seconds=60)

    assert ending.error is None and "supervisor" in ending.cut_off


def test_run_that_has_returned_is_cut_off_when_its_lease_ends(trial):
    trial.on_return = lambda: setattr(trial, "deadline", time.monotonic() + 0.5)

    ending = trial.run(LINGERS, timeout_seconds=60)

    assert ending.error is None and ending.cut_off


def test_async_run_that_has_returned_succeeds_although_it_is_stopped_while_its_tasks_end(trial):
    body = """
    async def heartbeat():
        try:
            await asyncio.sleep(60)
        finally:
            open(run.settings["pids"], "w").close()
            await asyncio.sleep(1.5)
    run.task = asyncio.create_task(heartbeat())
    await asyncio.sleep(0)
    """

    ending = trial.run(body, lambda: setattr(trial, "stops", True), head="async def", timeout_seconds=60)

    assert ending.error is None


def test_async_run_with_a_missing_await_fails_even_if_killed_while_its_tasks_end(trial):
    body = """
    async def heartbeat():
        try:
            await asyncio.sleep(60)
        finally:
            os.abort()
    run.task = asyncio.create_task(heartbeat())
    await asyncio.sleep(0)
    run.async_db.execute("DELETE FROM t")
    """

    assert trial.run(body, head="async def", timeout_seconds=60).error is not None


@pytest.mark.parametrize(
    ("head", "body", "cause"),
    [
        ("def", "import atexit; atexit.register(os.abort)", "signal 6"),
        ("def", "import atexit; atexit.register(lambda: [b'x' * (150 << 20), time.sleep(60)])", "memory_mib"),
        ("async def", "asyncio.get_running_loop().run_in_executor(None, time.sleep, 60)", "timeout"),
    ],
    ids=["crash at the exit", "memory", "thread of the event loop"],
)
def test_run_that_has_returned_succeeds_and_reports_what_cut_it_off(trial, head, body, cause):
    ending = trial.run(body, head=head, timeout_seconds=2.5, memory_mib=100)

    assert ending.error is None and cause in ending.cut_off
    assert ("Stack of a thread" in ending.output) == (cause == "timeout")


@pytest.mark.parametrize("detaches", [False, True])
def test_run_that_leaves_a_subprocess_running_is_cut_off(trial, detaches):
    body = f"""
    with open(run.settings["pids"], "w") as file:
        print(subprocess.Popen(["sleep", "60"], start_new_session={detaches}).pid, file=file)
    """

    ending = trial.run(body, timeout_seconds=60)

    assert ending.error is None and "subprocesses running (sleep)" in ending.cut_off
    assert not job_files.is_alive(*trial.pids())


def test_subprocess_that_exits_after_the_run_may_finish(trial):
    body = 'os.pipe_holder = subprocess.Popen(["sh", "-c", "cat; echo sent"], stdin=subprocess.PIPE)'

    ending = trial.run(body, timeout_seconds=60)

    assert (ending.error, ending.cut_off, ending.output) == (None, None, "sent\n")


LEAVES_A_POOL = """
    from concurrent.futures import ThreadPoolExecutor
    ThreadPoolExecutor(1).submit(lambda: time.sleep({}) or print("sent"))
"""
LEAVES_A_TASK = """
    async def send():
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep({})
            print("sent")
    run.task = asyncio.create_task(send())
    await asyncio.sleep(0)
"""


@pytest.mark.parametrize("seconds", [0.5, pytest.param(12, marks=pytest.mark.long)])
@pytest.mark.parametrize(("head", "body"), [("def", LEAVES_A_POOL), ("async def", LEAVES_A_TASK)], ids=["pool", "task"])
def test_remaining_work_of_a_run_that_has_returned_has_the_whole_timeout(trial, head, body, seconds):
    ending = trial.run(body.format(seconds), head=head, timeout_seconds=3600)

    assert (ending.error, ending.cut_off, ending.output) == (None, None, "sent\n")


def test_run_that_returns_because_of_sigterm_is_interrupted(trial):
    body = """
    try:
        open(run.settings["pids"], "w").close()
        time.sleep(60)
    except SystemExit:
        return
    """

    assert trial.run(body, lambda: setattr(trial, "stops", True), timeout_seconds=60).was_stopped


def test_job_that_ignores_sigterm_is_killed_after_its_timeout(trial):
    ending = trial.run(SPREADS + "    time.sleep(60)", timeout_seconds=1.5)

    assert ending == messages.Ending(ending.error)
    assert has_facts(ending.error, "timeout", "1.5 s")
    assert ending.output.endswith(" in work\n")
    assert not any(map(job_files.is_alive, trial.pids()))


def test_memory_leak_in_a_child_stops_the_job(trial):
    leak = "import time; kept = b'x' * (100 << 20); time.sleep(60)"

    ending = trial.run(f"subprocess.run([sys.executable, '-c', {leak!r}])", memory_mib=80)

    assert "memory_mib of 80" in ending.error


def test_memory_that_forks_share_counts_once(trial):
    body = """
    kept = b"x" * (50 << 20)
    for _ in range(3):
        os.fork() or time.sleep(60)
    time.sleep(0.8)
    """

    assert trial.run(body, memory_mib=150).error is None


def test_secret_reaches_neither_the_log_nor_the_error(trial, capfd):
    secret = "hunter2/with 'quotes'"
    body = """
    token = run.settings["token"]
    run.log.info("logged %s", token)
    subprocess.run(["echo", "printed", token])
    print("x" * 65530 + token * 9000)
    raise ValueError({"token": token}, "y" * 455 + token)
    """

    ending = trial.run(body, settings={"token": secret}, hidden=[secret])

    log = capfd.readouterr().err
    assert "job work: INFO logged ***" in log and "job work: printed ***" in log
    assert "***" in ending.error and "hunter" not in log + ending.error + ending.output


@pytest.mark.parametrize("end", ["return", "os.abort()", "raise OSError"])
def test_output_is_captured_however_it_was_printed(trial, end):
    body = f"""
    import ctypes
    run.log.warning("logged")
    print("printed")
    subprocess.run([sys.executable, "-Sc", "import os; print('child'); os._exit(0)"])
    ctypes.CDLL(None).printf(b"from C")
    {end}
    """

    assert trial.run(body).output.startswith("WARNING logged\nprinted\nchild\nfrom C")


def test_full_home_directory_is_reported_with_its_size(trial):
    assert "home and temporary files share" in trial.run("open('/dev/full', 'wb', 0).write(b'.')").error


@pytest.mark.long
@pytest.mark.parametrize(
    ("head", "hang", "call"),
    [
        ("def", "def hang(): threading.Event().wait()", "hang()"),
        ("def", "def hang(): [ctypes.PyDLL(None).pthread_mutex_lock(m) for m in [ctypes.c_buffer(64)] * 2]", "hang()"),
        ("async def", "async def hang(): await asyncio.Event().wait()", "await hang()"),
        ("async def", "def hang(): time.sleep(60)", "await asyncio.to_thread(hang)"),
        ("def", "async def hang(): await asyncio.sleep(60)", "asyncio.run(asyncio.wait_for(hang(), 60))"),
    ],
    ids=["lock", "C call with the GIL", "coroutine", "thread", "own event loop"],
)
def test_timeout_records_where_the_run_hung(trial, head, hang, call):
    ending = trial.run(f"import ctypes; print('begun')\n    {hang}\n    {call}", head=head, timeout_seconds=4)

    assert ending.output.startswith("begun\n")
    assert " in hang\n" in ending.output
    assert " in work\n" in ending.output
