"""Each `connect` argument either works or is rejected by name, and ids survive a change of address."""

import ipaddress
from unittest.mock import Mock

import pytest

from dbaccessor import conf, errors, ownconf
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import member_conf
from dbaccessor.state.identity import Epoch, Identity, Known, Members, Move, node_name
from dbaccessor.state.store import Store
from message_facts import with_facts

A, B, C, D = (f"127.0.0.{n}" for n in range(1, 5))


def written(directory, address, members=None, **options):
    member_conf.write(settings.parse(directory, address, members, **options), directory, found=False)
    return conf.parse((directory / conf.FILE_NAME).read_text())


def joined(directory, *members):
    """Set up the directory of this cluster's first member."""
    written(directory, members[0], members)
    identity = Identity(cluster_uuid="embedded", controller_id=members[0], dqlite_id=1, epoch=Epoch(1, "id"))
    Store(directory).save_identity(identity)
    known = tuple(Known(member, node_name(member, n)) for n, member in enumerate(members, 1))
    Store(directory).save_members(Members(known=known))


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
        ({"directory": ""}, "`directory` is '': specify a path"),
        ({"secret": ""}, "`secret` must be a path"),
        ({"port": True}, "`port` is True"),
        ({"port": "http"}, with_facts("port", "http", 1, 65535)),
        ({"address": "0.0.0.0"}, "0.0.0.0 as `listen`"),
        ({"listen": "0.0.0.0"}, with_facts("0.0.0.0", "loopback", "TLS")),
        ({"directory": None, "address": None, "members": A, "listen": A}, "only a member can listen"),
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


def test_own_address_is_matched_in_a_different_spelling(tmp_path):
    assert settings.parse(tmp_path, "DB1", "a=db1:17666,b=db1:17667").local_id == "a"


def test_stored_id_is_kept_at_a_new_address(tmp_path):
    written(tmp_path, A)

    moved = written(tmp_path, "db1", "db1,db2")

    assert (moved.controller_id, moved.db_bind_addresses) == (A, {A: "db1", "db2": "db2"})


def test_another_members_directory_is_refused(tmp_path):
    joined(tmp_path, A, B)

    with pytest.raises(conf.BadConf, match=with_facts(f"member {A}", "own directory", "empty")):
        written(tmp_path, B, [A, B])


def test_the_id_can_change_until_the_directory_has_had_data(tmp_path):
    written(tmp_path, A, [A, B])

    renamed = written(tmp_path, A, [f"a={A}", B])

    assert (renamed.controller_id, renamed.db_bind_addresses, renamed.departed) == ("a", {"a": A, B: B}, ())
    Store(tmp_path).save_members(Members(held=("embedded",)))
    with pytest.raises(conf.BadConf, match="is for member a"):
        written(tmp_path, A, [f"other={A}", B])


def test_id_from_the_cluster_replaces_only_an_address_and_no_other_entry(tmp_path):
    plain = settings.parse(tmp_path, A, [A, B])

    assert plain.with_local_id("a") == settings.parse(tmp_path, A, [f"a={A}", B])
    assert plain.with_local_id(B) is plain.with_local_id("a").with_local_id("b") is None


def test_learned_ids_apply_to_members_and_departed(tmp_path):
    written(tmp_path, A, [A, B, "db3"])
    Store(tmp_path).save_members(Members(aliases={"db3": C}, moved={B: Move(B, D)}))

    assert written(tmp_path, A, [A, D, "db3"]).db_bind_addresses == {A: A, B: D, C: "db3"}
    assert written(tmp_path, A, [A, D], departed="db3").departed == (C,)
    assert written(tmp_path, A, [A, D], departed="db3").departed == (C,)


def test_a_member_stays_listed_while_a_new_address_may_be_its_own(tmp_path):
    joined(tmp_path, A, B, C)

    with pytest.raises(conf.BadConf, match=f"as {B}=ADDRESS if it has moved.*DBACCESSOR_DEPARTED"):
        written(tmp_path, A, [A, D])
    assert written(tmp_path, A, [A, B, D]).db_bind_addresses == {A: A, B: B, C: C, D: D}


def test_arguments_that_were_accepted_once_are_accepted_at_every_restart(tmp_path):
    joined(tmp_path, A, B, C)
    first = written(tmp_path, A, [A, B, D])

    assert written(tmp_path, A, [A, B, D]) == written(tmp_path, A, [A, B, D]) == first
    with pytest.raises(conf.BadConf, match=f"still lists member {B}"):
        written(tmp_path, A, [A, D])
    assert written(tmp_path, A, [A, B, D], departed=C).db_bind_addresses.keys() == {A, B, D}


def test_a_member_that_was_removed_after_a_move_is_not_waited_for(tmp_path):
    written(tmp_path, A, [A, B, C])
    Store(tmp_path).save_members(Members(moved={C: Move(C, D)}))
    written(tmp_path, A, [A, B, D])
    given = settings.parse(tmp_path, A, [A, B, D])

    member_conf.write(given, tmp_path, found=False, news=conf.Changes("id", {C: conf.Change(1, D, removed=True)}))

    assert given.count_members() == 2


def test_an_omitted_entry_stays_listed_until_a_leader_has_no_node_of_it(tmp_path):
    joined(tmp_path, A, B, C)
    written(tmp_path, A, [A, B, D])

    assert written(tmp_path, A, [A, B, C]).kept == (D,)
    assert written(tmp_path, A, [A], departed=[B, C]).others == {D: D}
    member_conf.write(settings.parse(tmp_path, A, [A, B, C]), tmp_path, found=False, nodeless=[D])
    corrected = written(tmp_path, A, [A, B, C])
    assert (corrected.others, corrected.departed, corrected.kept) == ({B: B, C: C}, (), None)


def test_only_member_forgets_a_typo_immediately(tmp_path):
    joined(tmp_path, A)
    written(tmp_path, A, [A, D])

    corrected = written(tmp_path, A, [A, B])

    assert (corrected.others, corrected.departed) == ({B: B}, ())


def test_shortened_list_does_not_let_a_member_without_data_bootstrap(tmp_path):
    written(tmp_path, B, [A, B, C])

    member_conf.write(settings.parse(tmp_path, B, [B]), tmp_path, found=True)

    shortened = conf.parse((tmp_path / conf.FILE_NAME).read_text())
    assert (shortened.bootstrapped, shortened.others) == (True, {A: A, C: C})


def test_an_earlier_typo_does_not_hide_a_move_that_the_member_has_missed(tmp_path):
    joined(tmp_path, A, B, C)
    written(tmp_path, A, [A, B, C, "typo"])

    assert written(tmp_path, "n1", ["n1", "n2", C]).others.keys() == {B, C, "n2", "typo"}


def test_address_that_was_used_as_an_id_has_not_departed(tmp_path):
    written(tmp_path, A, [A, B, C])
    news = conf.Changes("id", {"b": conf.Change(1, B), "c": conf.Change(1, C, removed=True)})

    member_conf.write(settings.parse(tmp_path, A, [A, B, C]), tmp_path, found=False, news=news)

    restarted = written(tmp_path, A, [A, B, C])
    assert (restarted.others, restarted.departed) == ({"b": B}, ("c",))


@pytest.mark.parametrize(("address", "members"), [(D, [D]), (A, [A]), (D, [D, B])])
def test_settings_from_before_the_secret_change_nothing(tmp_path, address, members):
    before = written(tmp_path, A, [A, B], secret=__file__)

    with pytest.raises(conf.BadConf, match=with_facts(A, "that uses TLS", "only `directory`")):
        written(tmp_path, address, members)

    assert conf.parse((tmp_path / conf.FILE_NAME).read_text()) == before
    assert written(tmp_path, A, [A, B]).tls == "off"


def test_a_new_directory_alone_is_refused_with_the_call_for_one_member(tmp_path):
    with pytest.raises(errors.Refused) as refused:
        settings.parse(tmp_path, None, ()).connector()

    assert f"dbaccessor.connect('{tmp_path}', address='127.0.0.1')" in str(refused.value)


def test_a_client_with_only_tls_follows_the_last_valid_members_file(tmp_path):
    parsed = settings.parse(None, None, (), tls=tmp_path)
    with pytest.raises(errors.Refused, match="pass `members`, or write a comma-separated list of their addresses"):
        parsed.connector()
    (tmp_path / "members").write_text("127.0.0.2")
    connector = parsed.connector()

    for text in ("127.0.0.3:9,127.0.0.4\n", "", "not an address!"):
        (tmp_path / "members").write_text(text)
        assert set(connector._addresses_to_ask()) == {"127.0.0.3:9", "127.0.0.4"}


def test_unreadable_tls_directory_is_reported_as_the_wrong_user(tmp_path, monkeypatch):
    monkeypatch.setattr(settings.text_reader, "read", Mock(side_effect=PermissionError))  # Modes do not stop root.

    with pytest.raises(errors.Refused, match=f"^this user cannot read {tmp_path}/members"):
        settings.parse(None, None, (), tls=tmp_path).connector()


def test_a_url_as_directory_is_refused_with_the_right_arguments():
    with pytest.raises(errors.Refused, match='tls="FOLDER", database="NAME"'):
        settings.parse("dbaccessor:///app-shop?tls=/var/lib/shop/database", None, ())


@pytest.mark.parametrize("form", ['"{}"', "{}\r", "\ufeff{}", " {} \n", "{} # a comment", "'{}'  # it's so"])
def test_every_option_is_cleaned(tmp_path, form):
    given = {"address": "DB1.", "members": "db1,db2", "listen": A, "secret": __file__, "port": 9, "cluster": "shop"}
    given |= {"departed": "x,y", "failure_domain": "rack #2", "max_value_mib": 99, "local_reads": "No"}

    typed = written(tmp_path / "typed", **{name: form.format(value) for name, value in given.items()})

    assert typed == written(tmp_path / "clean", **given)
    assert typed.failure_domain == "rack #2"


@pytest.mark.parametrize("members", ["", '""', "[]", [""], "db1,", ",,db1", "db1 # first db2"])
def test_empty_or_truncated_list_opens_an_existing_cluster_but_bootstraps_none(tmp_path, members):
    with pytest.raises(errors.Refused, match="empty or truncated"):
        written(tmp_path, "db1", members, secret=__file__)

    before = written(tmp_path, "db1", "db1", secret=__file__)
    assert written(tmp_path, "db1", members, secret=__file__) == before


@pytest.mark.parametrize("members", [None, (), [], {}, iter([])])
@pytest.mark.parametrize("has_mount_point", [False, True])
def test_secret_without_a_list_opens_an_existing_cluster_but_bootstraps_none(tmp_path, members, has_mount_point):
    if has_mount_point:
        (tmp_path / "dqlite").mkdir()

    with pytest.raises(errors.Refused, match="`members` is not set.*list only db1"):
        written(tmp_path, "db1", members, secret=__file__)

    before = written(tmp_path, "db1", iter(["db1"]), secret=__file__)
    assert written(tmp_path, "db1", members, secret=__file__) == before


@pytest.mark.parametrize("member", ["a=db1 b=db2 c", "\ufeffc", "my node", "$ID"])
@pytest.mark.parametrize("cluster", ['"shop"', "shop\r", "$NAME", '""'])
def test_ids_and_names_that_an_earlier_version_stored_stay(tmp_path, member, cluster):
    before = ownconf.write(tmp_path, member, {member: "db3"}, cluster=cluster, tls="off", changes=conf.Changes())

    assert written(tmp_path, "db3", f"{member}=db3", cluster=cluster) == before


def test_no_cluster_is_bootstrapped_with_a_variable_as_its_name(tmp_path):
    with pytest.raises(conf.BadConf, match="unexpanded variable"):
        member_conf.write(settings.parse(tmp_path, A, None, cluster="${NAME}"), tmp_path, found=True)


def test_the_clusters_name_can_change_until_the_directory_has_had_data(tmp_path):
    written(tmp_path, A, [A, B], cluster="typo")
    joined(tmp_path, A, B)

    with pytest.raises(conf.BadConf, match="of cluster embedded, not"):
        written(tmp_path, A, [A, B], cluster="typo")


def test_departed_takes_an_address_in_any_spelling(tmp_path):
    joined(tmp_path, "db1", "db2", "db3")

    assert "db3" in written(tmp_path, "db1", "db1,db2", departed="DB3.:17666").departed


def test_a_member_that_has_lost_its_disk_keeps_ids_with_spaces(tmp_path):
    found = written(tmp_path, "db1", "node 1=db1, node 2=db2")

    assert found.db_bind_addresses == {"node 1": "db1", "node 2": "db2"}


def test_a_stored_id_that_looks_like_a_comment_stays(tmp_path):
    before = written(tmp_path, "db1", {"a": "db1", "#b": "db2"})

    assert written(tmp_path, "db1", "a=db1, #b=db2") == before
