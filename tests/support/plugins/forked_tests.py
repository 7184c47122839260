"""pytest hooks that run tests in forks of the pytest process, `--forks N` at a time. A conftest.py imports them.

Thousands of small tests take as long to import and collect as to run, and every xdist worker collects all of them. Here
they are collected once. Each fork then takes one file of tests at a time, and sends its reports back.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection, wait

import pytest
from _pytest.junitxml import xml_key

_NUMBER_BYTES = 2  # Small enough for the numbers of all files to fit in a pipe.


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--forks", type=int, default=0, metavar="N", help="run the tests in so many forks of this process")


def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Replace pytest's own loop if forks were requested and there are tests to run."""
    count = session.config.option.forks
    if not count or session.testsfailed or session.config.option.collectonly:
        return None
    session.config.pluginmanager.getplugin("terminalreporter").showfspath = False  # Reports are interleaved.
    session.config._tmp_path_factory.getbasetemp()  # The forks share it.
    files = [list(items) for _, items in itertools.groupby(session.items, key=lambda item: item.path)]
    queue, end = os.pipe()
    os.write(end, b"".join(number.to_bytes(_NUMBER_BYTES) for number in range(len(files))))
    os.close(end)
    forks = _Forks(session)
    try:
        for number in range(count):
            forks.start(number, _taken(queue, files))
        while forks.running:
            forks.hear()
            if session.shouldfail or session.shouldstop:
                # Drain the queue, so each fork stops after its current file.
                os.read(queue, len(files) * _NUMBER_BYTES)
    finally:
        os.close(queue)
        forks.end()
    if session.shouldfail:
        raise session.Failed(session.shouldfail)
    return True


def _taken(queue: int, files: Sequence[Sequence[pytest.Item]]) -> Iterator[pytest.Item]:
    """Yield tests, taking the next file from the queue whenever one is finished."""
    while number := os.read(queue, _NUMBER_BYTES):
        yield from files[int.from_bytes(number)]


class _Forks:
    """The running forks, and the last test that each one started."""

    def __init__(self, session: pytest.Session) -> None:
        self.running: dict[Connection, multiprocessing.Process] = {}
        self._session = session
        self._last: dict[Connection, tuple[str, tuple[str, int | None, str]]] = {}

    def start(self, number: int, items: Iterator[pytest.Item]) -> None:
        ours, its = multiprocessing.Pipe(duplex=False)
        process = multiprocessing.get_context("fork").Process(target=_run, args=(self._session, number, items, its))
        process.start()
        its.close()
        self.running[ours] = process

    def hear(self) -> None:
        """Relay the forks' reports. If a fork exits before finishing its tests, its last test fails."""
        hook, config = self._session.config.hook, self._session.config
        for connection in wait(list(self.running)):
            try:
                told = connection.recv()
            except EOFError:
                process = self.running.pop(connection)
                process.join()
                if process.exitcode:
                    reason = f"the process that ran it ended with {process.exitcode}, and left out the rest of its file"
                    report = pytest.TestReport(*self._last[connection], {}, "failed", reason, "call")
                    hook.pytest_runtest_logreport(report=report)
                continue
            if isinstance(told, tuple):
                self._last[connection] = told
            else:
                hook.pytest_runtest_logreport(report=hook.pytest_report_from_serializable(config=config, data=told))

    def end(self) -> None:
        for process in self.running.values():
            process.terminate()
            process.join()


class _Reporter:
    """Sends a fork's reports to the parent."""

    def __init__(self, config: pytest.Config, connection: Connection) -> None:
        self._config = config
        self._connection = connection

    def pytest_runtest_logstart(self, nodeid: str, location: tuple[str, int | None, str]) -> None:
        self._connection.send((nodeid, location))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._connection.send(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))


def _run(session: pytest.Session, number: int, items: Iterator[pytest.Item], connection: Connection) -> None:
    """Run tests in a fork, with its own output and temporary directories."""
    config = session.config
    for plugin in (config.pluginmanager.getplugin("terminalreporter"), config.stash.get(xml_key, None)):
        if plugin is not None:
            config.pluginmanager.unregister(plugin)
    config.pluginmanager.register(_Reporter(config, connection))
    capture = config.pluginmanager.getplugin("capturemanager")
    capture.stop_global_capturing()
    capture.start_global_capturing()
    capture.suspend_global_capture()
    folders = config._tmp_path_factory
    folders._basetemp = folders.getbasetemp() / f"fork-{number}"
    folders._basetemp.mkdir()
    item = next(items, None)
    while item is not None and not session.shouldfail:
        following = next(items, None)
        config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        item = following
