"""Runs the tests of pytest in forks of its process, `--forks N` at a time: hooks that a folder's conftest.py imports.

Thousands of small tests take as long to import and collect as to run. The workers of xdist each collect all of them.
Here they are collected once. Each fork takes the tests of one file after another, and sends its reports.
"""

from __future__ import annotations

import itertools
import multiprocessing
import os
from collections.abc import Iterator, Sequence
from multiprocessing.connection import Connection, wait

import pytest
from _pytest.junitxml import xml_key

_NUMBER_BYTES = 2  # So many files fit into a pipe at once.


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--forks", type=int, default=0, metavar="N", help="run the tests in so many forks of this process")


def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Replace pytest's own loop, if there are forks to make and tests to run."""
    count = session.config.option.forks
    if not count or session.testsfailed or session.config.option.collectonly:
        return None
    session.config.pluginmanager.getplugin("terminalreporter").showfspath = False  # Files take turns.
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
                os.read(queue, len(files) * _NUMBER_BYTES)  # Each fork ends with its present file.
    finally:
        os.close(queue)
        forks.end()
    if session.shouldfail:
        raise session.Failed(session.shouldfail)
    return True


def _taken(queue: int, files: Sequence[Sequence[pytest.Item]]) -> Iterator[pytest.Item]:
    """Yield tests, and take another file whenever one is through."""
    while number := os.read(queue, _NUMBER_BYTES):
        yield from files[int.from_bytes(number)]


class _Forks:
    """The forks that run, and the test that each began last."""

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
        """Pass on what the forks report. One that ends before its tests do has failed the last one."""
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
    """Sends what happens in a fork."""

    def __init__(self, config: pytest.Config, connection: Connection) -> None:
        self._config = config
        self._connection = connection

    def pytest_runtest_logstart(self, nodeid: str, location: tuple[str, int | None, str]) -> None:
        self._connection.send((nodeid, location))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._connection.send(self._config.hook.pytest_report_to_serializable(config=self._config, report=report))


def _run(session: pytest.Session, number: int, items: Iterator[pytest.Item], connection: Connection) -> None:
    """Run the tests in a fork, with output and temporary folders of its own."""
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
