"""A plugin's manifolds join the table, or are left out with a reason. A broken plugin is never fatal."""

from __future__ import annotations

import logging
from importlib import metadata
from importlib.metadata import EntryPoint

import pytest

from controller.engine import Manifold, offer
from controller.plugins import loader, wheels
from controller.plugins.loader import CONTROLLER_GROUP, MODEL_GROUP, Plugins
from message_facts import has_facts
from samples import wheel_files

TABLE = {"base": offer(lambda _: 1)}


def two() -> dict[str, Manifold]:
    return {"one": offer(lambda _: 1, ("base",)), "two": offer(lambda _: 2, ("one",))}


def needs_two() -> dict[str, Manifold]:
    return {"three": offer(lambda _: 3, ("two",))}


def takes_a_name() -> dict[str, Manifold]:
    return {"four": offer(lambda _: 4), "base": offer(lambda _: 5)}


def needs_nobody() -> dict[str, Manifold]:
    return {"five": offer(lambda _: 5, ("no-such",))}


def circle() -> dict[str, Manifold]:
    return {"a": offer(lambda _: 1, ("b",)), "b": offer(lambda _: 1, ("a",))}


def raises() -> dict[str, Manifold]:
    raise ZeroDivisionError("on purpose")


def a_list() -> list[str]:
    return ["one"]


def no_inputs_at_all() -> dict[str, Manifold]:
    return {"six": Manifold(lambda _: None, None), "seven": offer(lambda _: 7)}  # type: ignore[arg-type,return-value]


def a_number_for_a_name() -> dict[object, Manifold]:
    return {8: offer(lambda _: 8)}


def ends_the_program() -> dict[str, Manifold]:
    raise SystemExit(2)


def reads_a_file() -> dict[str, Manifold]:
    raise ValueError("/etc/b\udce9")


def for_a_model(model: str) -> dict[str, Manifold]:
    return {f"of-{model}": offer(lambda _: model)}


def plugins(*names: str, group: str = CONTROLLER_GROUP) -> Plugins:
    # Under importlib's import mode this file has no name that an entry point could be loaded by.
    class Here(EntryPoint):
        def load(self):
            return globals()[self.value]

    return Plugins(group, [Here(name.replace("_", "-"), name, group) for name in names])


def test_plugins_merge_in_any_dependency_order():
    found = plugins("needs_two", "two")

    assert sorted(found.merge(TABLE)) == ["base", "one", "three", "two"]
    assert found.report()["two"] == {"source": "two", "state": "in use", "manifolds": ["one", "two"]}


@pytest.mark.parametrize(
    ("name", "facts"),
    [
        ("takes_a_name", ["base", "manifold", "already"]),
        ("needs_nobody", ["five depends on no-such"]),
        ("circle", ["cycle", "a -> b -> a"]),
        ("raises", ["ZeroDivisionError: on purpose"]),
        ("a_list", ["TypeError", "list", "Manifolds"]),
        ("no_inputs_at_all", ["TypeError", "NoneType"]),
        ("a_number_for_a_name", ["TypeError", "dict", "Manifolds"]),
        ("ends_the_program", ["SystemExit: 2"]),
        ("TABLE", ["TypeError", "TABLE", "not a function"]),
        ("no_such_thing", ["KeyError", "no_such_thing"]),
    ],
)
def test_a_broken_plugin_is_left_out_as_a_whole_and_named_with_the_reason(name: str, facts: list[str], caplog):
    found = plugins(name, "two")

    assert sorted(found.merge(TABLE)) == ["base", "one", "two"]
    told = found.report()[name.replace("_", "-")]
    assert (told["state"], told["manifolds"]) == ("refused", [])
    assert has_facts(told["why"], *facts)
    assert told["why"] in caplog.text


def test_plugin_error_with_invalid_unicode_is_still_reported(monkeypatch: pytest.MonkeyPatch):
    # What a test logs is sent on as UTF-8, where tests run in several processes.
    monkeypatch.setattr(logging.getLogger("controller.plugins.loader"), "disabled", True)
    found = plugins("reads_a_file")

    found.merge(TABLE)

    assert found.report()["reads-a-file"]["why"] == "ValueError: /etc/b?"


def test_refusals_for_some_packages_include_only_their_own_and_name_conflicts():
    found = plugins("raises", "takes_a_name", "two")
    found.merge(TABLE)

    assert [len(found.refusals(packages)) for packages in ([], ["two"], ["raises"])] == [0, 1, 2]


def test_a_plugin_for_models_gets_the_model():
    found = plugins("for_a_model", group=MODEL_GROUP)

    assert sorted(found.merge(TABLE, "x")) == ["base", "of-x"]
    assert sorted(found.merge(TABLE, "y")) == ["base", "of-y"]
    assert found.manifolds(["for-a-model"]) == {"of-x", "of-y"}


def test_dependencies_are_transitive_and_survive_metadata_with_invalid_utf_8(tmp_path):
    made = (
        wheel_files.plugin(tmp_path, "a", "1", fields="Requires-Dist: Lib.One (>=1)\n"),
        wheel_files.plugin(tmp_path, "b", "1"),
        wheel_files.wheel(tmp_path, "lib_one", "1", {}, "Requires-Dist: two;python_version>'3'\nRequires-Dist: a\n"),
    )
    wheels.unpack([path.read_bytes() for path in made], out := tmp_path / "out")
    (out / "b-1.dist-info" / "METADATA").write_bytes(b"Name: b\nAuthor: Ren\xe9\n")

    assert loader.dependencies(out) == {"a": {"a", "lib-one", "two"}, "b": {"b"}}
    points = [point for each in metadata.distributions(path=[str(out)]) for point in each.entry_points]
    assert sorted(map(loader.package_of, points)) == ["a", "b"]
