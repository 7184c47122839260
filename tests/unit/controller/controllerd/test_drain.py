"""How long a planned stop waits for scheduled runs, in simulated time."""

import asyncio
import math
import socket

import pytest

from controller.controllerd.drain import Drain
from controller.unit import hold
from controller.unit.planned_stop import REFRESH_SECONDS, STOP_SECONDS
from fakes import jumping_loop


class Controller:
    """A drain, and a job-manager with one run that takes `run_seconds`."""

    def __init__(self, state_dir, run_seconds):
        self._began = asyncio.get_running_loop().time()
        self._run_seconds = run_seconds
        self.starts_runs = True
        self.hooks = []
        self.drain = Drain(state_dir, lambda: self, lambda: self.hooks.append(round(self.seconds)))

    @property
    def seconds(self):
        return asyncio.get_running_loop().time() - self._began

    def hold_runs_back(self):
        self.starts_runs = False

    def allow_runs(self):
        self.starts_runs = True

    def runs_in_progress(self):
        return ["job export"] if self.seconds < self._run_seconds else []


@pytest.fixture
def play(tmp_path, monkeypatch):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)

    async def run(story, run_seconds):
        controller = Controller(tmp_path, run_seconds)
        task = asyncio.create_task(controller.drain.run())
        try:
            return await story(controller)
        finally:
            task.cancel()

    return lambda story, run_seconds=math.inf: jumping_loop.run(run(story, run_seconds))


async def seconds_until_exit(controller):
    await controller.drain.before_exit()
    return round(controller.seconds)


@pytest.mark.parametrize(("run_seconds", "waited"), [(0, 0), (100, 100), (math.inf, STOP_SECONDS)])
def test_stop_waits_for_the_run_until_the_deadline(play, run_seconds, waited):
    assert play(seconds_until_exit, run_seconds) == waited


def test_stop_under_a_hold_does_not_wait(play, tmp_path):
    hold.hold(tmp_path)

    assert play(seconds_until_exit) == 0


def test_timeout_is_extended_during_even_a_short_reload_of_systemd(play, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")

    async def story(controller):
        stop = asyncio.create_task(controller.drain.before_exit())
        for _ in range(20):
            await asyncio.sleep(0.02)
            assert systemd.recv(1000, socket.MSG_DONTWAIT).startswith(b"EXTEND_TIMEOUT_USEC=")
        await stop

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("notify")
        play(story, 1)


def test_no_run_starts_while_an_idle_controller_stops(play):
    async def story(controller):
        await controller.drain.before_exit()
        assert not controller.starts_runs

    play(story, 0)


def test_runs_start_again_if_the_stop_does_not_come(play):
    async def story(controller):
        assert "waiting for job export to finish, until " in await controller.drain.request()
        assert not controller.starts_runs
        await asyncio.sleep(31)
        assert controller.starts_runs
        assert controller.drain.reason is None

    play(story)


@pytest.mark.parametrize(("run_seconds", "waited"), [(900, 900), (math.inf, REFRESH_SECONDS)])
def test_refresh_gets_a_hook_after_the_wait_and_does_not_wait_twice(play, tmp_path, run_seconds, waited):
    (tmp_path / hold.RESTART_DUE).touch()

    async def story(controller):
        await controller.drain.request(REFRESH_SECONDS)
        await asyncio.sleep(waited + 5)
        assert controller.hooks == [waited]
        assert not controller.starts_runs
        assert await controller.drain.request(REFRESH_SECONDS) is None
        assert await seconds_until_exit(controller) == waited + 5

    play(story, run_seconds)
