"""On which wheels each plugin package depends."""

from importlib import metadata

from controller.plugins import loaded, loader, wheels
from samples import wheel_files


def test_dependencies_are_transitive_and_survive_metadata_that_is_no_utf_8(tmp_path):
    made = (
        wheel_files.plugin(tmp_path, "a", "1", fields="Requires-Dist: Lib.One (>=1)\n"),
        wheel_files.plugin(tmp_path, "b", "1"),
        wheel_files.wheel(tmp_path, "lib_one", "1", {}, "Requires-Dist: two;python_version>'3'\nRequires-Dist: a\n"),
    )
    wheels.unpack([path.read_bytes() for path in made], out := tmp_path / "out")
    (out / "b-1.dist-info" / "METADATA").write_bytes(b"Name: b\nAuthor: Ren\xe9\n")

    assert loaded.dependencies(out) == {"a": {"a", "lib-one", "two"}, "b": {"b"}}
    points = [point for each in metadata.distributions(path=[str(out)]) for point in each.entry_points]
    assert sorted(map(loader.package_of, points)) == ["a", "b"]
