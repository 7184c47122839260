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
def _quick_metadata() -> Iterator[None]:
    """ops.testing renders and reads the charm's whole metadata for every hook, which took longer than the hook.

    It is the same each time. The charm under test goes on with the YAML that it has.
    """
    rendered: dict[str, str] = {}

    def safe_dump(data: object) -> str:
        key = repr(data)
        if key not in rendered:
            rendered[key] = yaml.dump(data, Dumper=yaml.CSafeDumper)
        return rendered[key]

    quick = SimpleNamespace(safe_load=functools.partial(yaml.load, Loader=yaml.CSafeLoader), safe_dump=safe_dump)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ops.CharmMeta, "from_yaml", functools.cache(ops.CharmMeta.from_yaml))
        patch.setattr(scenario._runtime, "yaml", quick)
        patch.setattr(scenario.state, "yaml", quick)
        yield


@pytest.fixture(scope="session", autouse=True)
def _quick_conf() -> Iterator[None]:
    """Every hook reads the same few texts again, which took a third of its time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(conf, "parse", functools.lru_cache(1000)(conf.parse))
        yield


@pytest.fixture(autouse=True)
def _nothing_stays(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Remove the temporary folders of each test.

    ops.testing makes one for each context, and removes them when the process ends. But a fork ends without that.
    """
    tmp_path_factory.getbasetemp()  # pytest's own folder stays where it is.
    # Not tmp_path: a unix socket's path must fit into 107 characters.
    with tempfile.TemporaryDirectory(prefix="hc-") as folder:
        monkeypatch.setattr(tempfile, "tempdir", folder)
        yield


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Machine:
    monkeypatch.setattr(control_socket, "_POLL_SECONDS", 0.02)
    return Machine(Path(tempfile.mkdtemp()), monkeypatch)
