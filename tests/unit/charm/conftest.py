import functools
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import ops
import pytest
import scenario
import yaml

import control_socket
from dbaccessor import conf
from fakes.charm_machine import Machine


@pytest.fixture(scope="session", autouse=True)
def _cache_metadata() -> Iterator[None]:
    """Cache the charm's metadata, because ops.testing spends longer on it for every hook than on the hook itself.

    The metadata never changes. The charm under test still uses the unpatched YAML module.
    """
    rendered: dict[str, str] = {}

    def safe_dump(data: object) -> str:
        key = repr(data)
        if key not in rendered:
            rendered[key] = yaml.dump(data, Dumper=yaml.CSafeDumper)
        return rendered[key]

    fast_yaml = SimpleNamespace(safe_load=functools.partial(yaml.load, Loader=yaml.CSafeLoader), safe_dump=safe_dump)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ops.CharmMeta, "from_yaml", functools.cache(ops.CharmMeta.from_yaml))
        patch.setattr(scenario._runtime, "yaml", fast_yaml)
        patch.setattr(scenario.state, "yaml", fast_yaml)
        yield


@pytest.fixture(scope="session", autouse=True)
def _cache_conf_parsing() -> Iterator[None]:
    """Cache `conf.parse`, because reparsing the same few files takes a third of each hook's time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(conf, "parse", functools.lru_cache(1000)(conf.parse))
        yield


@pytest.fixture(autouse=True)
def _remove_temporary_directories(
    monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """Remove each test's temporary directories.

    ops.testing creates one for each context and removes them at exit, but a forked process skips that cleanup.
    """
    tmp_path_factory.getbasetemp()  # Create pytest's own directory before tempdir is redirected.
    # Not tmp_path: a unix socket's path must fit into 107 characters.
    with tempfile.TemporaryDirectory(prefix="hc-") as directory:
        monkeypatch.setattr(tempfile, "tempdir", directory)
        yield


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    monkeypatch.setattr(control_socket, "_POLL_SECONDS", 0.02)
    return Machine(Path(tempfile.mkdtemp()), monkeypatch)
