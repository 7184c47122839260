"""What all tests share: the marker `needs`, the handler of SIGINT, and what plain `pytest` selects."""

import signal

import pytest

from plugins import capabilities


def pytest_configure(config: pytest.Config) -> None:
    """Leave out the long tests, which take hours, unless the command selects tests itself."""
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS and not config.option.keyword:
        config.option.markexpr = config.option.markexpr or "not long"


def pytest_sessionstart() -> None:
    """Let SIGINT raise KeyboardInterrupt, as several tests need. A shell's background jobs ignore that signal."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("needs"):
        capabilities.require(*marker.args)
