"""Which wheels are compatible with this machine."""

import pytest
from packaging import tags

import dbaccessor
from controller.plugins import compatibility, wheels
from dbaccessor import errors
from samples import wheel_files

PROVIDED = {"urllib3": "2.8.1"}


@pytest.fixture
def made(tmp_path):
    def make(name, version="1", *fields, **info):
        files = {f"{name}-{version}.dist-info/{file.replace('_txt', '.txt')}": text for file, text in info.items()}
        return wheels.read(wheel_files.wheel(tmp_path, name, version, files, "".join(f"{f}\n" for f in fields)))

    return make


def test_entry_points_are_by_group_and_name(made):
    (content,) = made("a", entry_points_txt="[one]\nBig = a:f\n  b = a:g\n# c\n[none]\n[DEFAULT]\nc=a:h\n").values()

    assert compatibility.entry_points(content) == {"one": {"Big": "a:f", "b": "a:g"}, "DEFAULT": {"c": "a:h"}}
    assert compatibility.entry_points(*made("b").values()) == {}


@pytest.mark.parametrize(
    ("field", "info", "reason"),
    [
        ("", {"WHEEL": "Tag: cp313-cp313-macosx_11_0_arm64\n"}, "is built for cp313-cp313-macosx_11_0_arm64, but"),
        ("", {"WHEEL": "Tag: py2-none-any\n"}, "is built for py2"),
        ("", {"WHEEL": "Tag: what\n"}, "has invalid metadata"),
        ("", {"entry_points_txt": "a = b"}, "has invalid metadata"),
        ("", {"entry_points_txt": "[ha-controller.manifolds]\na = a:f"}, "has .* unknown group .*ha_controller.jobs"),
        ("", {"entry_points_txt": "[ha_controler.jobs]\na = a:f"}, "has .* unknown group .*ha_controler.jobs"),
        ("Requires-Python: <3.9", {}, "needs Python <3.9"),
        ("Requires-Dist: absent", {}, "needs absent, which is missing"),
        ("Requires-Dist: absent; python_version > '3'", {}, "needs absent, which is missing"),
        ("Requires-Dist: My.Lib>2", {}, "needs My.Lib>2, but would get 2"),
        ("Requires-Dist: urllib3<2", {}, "needs urllib3<2, but the controller's own urllib3 2.8.1 is used"),
        ("Requires-Dist: >>", {}, "has invalid metadata"),
    ],
)
def test_check_refuses_with_the_reason(made, field, info, reason):
    all_ = made("a", "1", field, **info) | made("my_lib", "2") | made("urllib3", "1.26")

    with pytest.raises(errors.Refused, match=f"^a 1 {reason}"):
        compatibility.check(all_, PROVIDED)


def test_check_accepts_what_pip_would_install(made):
    needs = ("lib (>=1)", "urllib3[socks]>=2", "absent; os_name == 'nt'", "absent; extra == 'test'")
    fields = ("Requires-Python: >=3.9", *(f"Requires-Dist: {each}" for each in needs))
    top = made("a", "1", *fields, WHEEL="Tag: py2-none-any\nTag: py3-none-any\n")
    compiled = made("lib", "2rc1", WHEEL=f"Tag: {next(iter(tags.sys_tags()))}\n")
    unused = made("urllib3", "1", "Requires-Dist: absent")

    compatibility.check(top | compiled | unused, PROVIDED)


def test_check_follows_extras_through_a_cycle(made):
    both = made("a", "1", "Requires-Dist: b[Fast_IO]")
    both |= made("b", "1", "Requires-Dist: b[fast-io,all]; extra == 'fast-io'", "Requires-Dist: c; extra == 'all'")

    with pytest.raises(errors.Refused, match=r"^b 1 needs c"):
        compatibility.check(both, {})
    compatibility.check(both | made("c"), {})


def test_check_refuses_only_problems_that_the_change_introduces(made):
    old = made("a", "1", "Requires-Dist: absent", "Requires-Dist: lib<2", WHEEL="Tag: py2-none-any\n")
    installed = old | made("lib", "1")

    compatibility.check(installed | made("b"), {}, installed)
    with pytest.raises(errors.Refused, match="a 1 needs lib<2"):
        compatibility.check(old | made("lib", "2"), {}, installed)


def test_distributions_earlier_on_the_path_win(made, tmp_path):
    for version in "12":
        wheels.unpack([*made("My_Lib", version).values()], tmp_path / version)

    found = compatibility.distributions([str(tmp_path / "1"), str(tmp_path / "2")])

    assert found == {"my-lib": "1", "ha-controller": dbaccessor.__version__}
