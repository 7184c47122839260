"""Arguments of `connect` work or get an error that names them, and ids survive a change of address."""

import ipaddress

import pytest

from dbaccessor import conf, errors
from dbaccessor.embedded import settings
from dbaccessor.state.identity import Members, Move
from dbaccessor.state.store import Store

A, B, C, D = (f"127.0.0.{n}" for n in range(1, 5))


def written(directory, address, members=None, **options):
    settings.parse(directory, address, members, **options).write_conf(directory, found=False)
    return conf.parse((directory / conf.FILE_NAME).read_text())


def test_none_is_the_default_of_every_option(tmp_path):
    nothing = dict.fromkeys(settings.Options.__optional_keys__)

    assert settings.parse(tmp_path, A, None, **nothing) == settings.parse(tmp_path, A, ())


def test_numbers_may_be_text_and_ids_may_be_numbers(tmp_path):
    given = settings.parse(tmp_path, A, {1: ipaddress.ip_address(A)}, port="9000", network_latency_ms="5", departed=[2])

    assert given == settings.parse(tmp_path, A, f"1={A}", port=9000, network_latency_ms=5, departed="2")


@pytest.mark.parametrize("argument", ["directory", "address", "members", *sorted(settings.Options.__optional_keys__)])
@pytest.mark.parametrize(
    "value", [1.5, b"x", object(), [[]], {"a": []}.items()], ids=lambda value: type(value).__name__
)
def test_a_value_of_the_wrong_type_is_refused_by_name(tmp_path, argument, value):
    with pytest.raises(errors.Refused, match=f"`{argument}`"):
        settings.parse(**{"directory": tmp_path, "address": A, "members": None, argument: value})


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"directory": ""}, "`directory` is '': give the path"),
        ({"secret": ""}, "`secret` takes a path"),
        ({"port": True}, "`port` is True"),
        ({"port": "http"}, "`port` is 'http': give a whole number from 1 to 65535"),
        ({"address": "0.0.0.0"}, "0.0.0.0 as `listen`"),
        ({"listen": "0.0.0.0"}, "0.0.0.0 is not a loopback address, so the members need TLS"),
        ({"directory": None, "address": None, "members": A, "listen": A}, "only a member listens"),
        ({"members": f"a={A},a={B}"}, "two addresses for a"),
        ({"members": f"a={A},b={A}:17666"}, "a and b both have"),
    ],
)
def test_wrong_values_name_the_remedy(tmp_path, changes, reason):
    with pytest.raises(errors.Refused, match=reason):
        settings.parse(**{"directory": tmp_path, "address": A, "members": None, **changes})


@pytest.mark.parametrize(
    ("address", "listen", "expected"),
    [("db", None, "db:17666"), ("db:1", None, "db:1"), ("db:1", "::1", "[::1]:1"), ("db:1", f"{A}:2", f"{A}:2")],
)
def test_a_member_listens_on_its_own_port_unless_listen_has_one(tmp_path, address, listen, expected):
    assert written(tmp_path, address, listen=listen).listen_address == expected


def test_the_own_address_is_found_in_another_spelling(tmp_path):
    assert settings.parse(tmp_path, "DB1", "a=db1:17666,b=db1:17667").own_id == "a"


def test_the_stored_id_holds_at_a_new_address(tmp_path):
    written(tmp_path, A)

    moved = written(tmp_path, "db1", "db1,db2")

    assert (moved.controller_id, moved.db_bind_addresses) == (A, {A: "db1", "db2": "db2"})


def test_another_members_directory_is_refused(tmp_path):
    written(tmp_path, A, [A, B])

    with pytest.raises(conf.BadConf, match=f"is of controller {A}"):
        written(tmp_path, B, [A, B])


def test_ids_that_the_member_has_learned_hold_for_members_and_departed(tmp_path):
    written(tmp_path, A, [A, B, "db3"])
    Store(tmp_path).save_members(Members(aliases={"db3": C}, moved={B: Move(B, D)}))

    assert written(tmp_path, A, [A, D, "db3"]).db_bind_addresses == {A: A, B: D, C: "db3"}
    assert written(tmp_path, A, [A, D], departed="db3").departed == (C,)
    assert written(tmp_path, A, [A, D], departed="db3").departed == (C,)


def test_a_member_stays_listed_while_a_new_address_may_be_its_own(tmp_path):
    written(tmp_path, A, [A, B, C])

    with pytest.raises(conf.BadConf, match="add its address, or name it as departed"):
        written(tmp_path, A, [A, D])
    assert written(tmp_path, A, [A, B, D]).db_bind_addresses == {A: A, B: B, C: C, D: D}


def test_arguments_that_were_accepted_once_are_accepted_at_every_restart(tmp_path):
    written(tmp_path, A, [A, B, C])
    first = written(tmp_path, A, [A, B, D])

    assert written(tmp_path, A, [A, B, D]) == written(tmp_path, A, [A, B, D]) == first
    with pytest.raises(conf.BadConf, match=f"has controller {B} as a member"):
        written(tmp_path, A, [A, D])
    assert written(tmp_path, A, [A, B, D], departed=C).db_bind_addresses.keys() == {A, B, D}


def test_a_member_that_was_removed_after_a_move_is_not_waited_for(tmp_path):
    written(tmp_path, A, [A, B, C])
    Store(tmp_path).save_members(Members(moved={C: Move(C, D)}))
    written(tmp_path, A, [A, B, D])
    given = settings.parse(tmp_path, A, [A, B, D])

    given.write_conf(tmp_path, found=False, news=conf.Changes("id", {C: conf.Change(1, D, removed=True)}))

    assert given.count_members() == 2
