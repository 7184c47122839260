"""Which relation gets which database."""

import itertools
import random

import pytest

from applications import ownership
from applications.ownership import Duplicate, Granted, Missing, Uncertain
from controller.unit.database_records import Record, last_successor
from dbaccessor.client.aio.namespaces import check_name

_RELATIONS = itertools.count()


def asks(name="shop", *, model="", current="", was="", **bag):
    """A relation with today's library. `name` is Juju's."""
    application = bag.get("application", "shop" if model else name)
    given = {"database": application, "application": application, "charm": "webshop"}
    given |= {"application-id": bag.pop("id", f"id-{next(_RELATIONS)}"), **bag}
    return ownership.parse(given, relation=next(_RELATIONS), name=name, model=model, granted=Granted(current, was))


def asks_as_released(name="shop", *, model="", current="", database="shop"):
    return ownership.parse(
        {"database": database}, relation=next(_RELATIONS), name=name, model=model, granted=Granted(current)
    )


def outcomes(records, *requesters, busy=(), missing=()):
    decisions = ownership.decide(requesters, records, busy, missing=missing)
    found = (decisions[requester.relation] for requester in requesters)
    return [decision.name if isinstance(decision, Record) else decision for decision in found]


LOCAL = asks(id="first").record("app-shop")
REMOTE = asks("remote-a", model="m", id="first").record("app-shop.1")
RELEASED = Record(name="app-shop", owner="shop")
RELEASED_REMOTE = Record(name="app-remote-a.1", owner="remote-a@m")


@pytest.mark.parametrize(
    ("record", "requester"),
    [
        pytest.param(LOCAL, asks(id="first"), id="new relation"),
        pytest.param(LOCAL, asks(), id="new deployment"),
        pytest.param(LOCAL, asks(id="first", charm="renamed"), id="switched charm"),
        pytest.param(REMOTE, asks("remote-a", model="m", id="first"), id="offer on 3.6"),
        pytest.param(REMOTE, asks("remote-b", model="m", id="first"), id="offer on 4.0"),
        pytest.param(RELEASED, asks(), id="database of 0.5.0"),
        pytest.param(RELEASED, asks_as_released(), id="library of 0.5.0"),
        pytest.param(RELEASED_REMOTE, asks_as_released("remote-a", model="m"), id="0.5.0 and an offer on 3.6"),
    ],
)
def test_a_definite_owner_gets_its_database_again(record, requester):
    assert outcomes([record], requester) == [record.name]


@pytest.mark.parametrize(
    ("record", "requester"),
    [
        pytest.param(LOCAL, asks("store"), id="renamed"),
        pytest.param(LOCAL, asks_as_released("store", database="store"), id="renamed, and sends no charm"),
        pytest.param(asks_as_released().record("app-shop"), asks("store"), id="renamed, and sent no charm"),
        pytest.param(
            asks_as_released("remote-a", model="m").record("app-shop.1"),
            asks_as_released("remote-b", model="m", database="store"),
            id="renamed behind an offer, and sends no charm",
        ),
        pytest.param(LOCAL, asks(charm="wiki"), id="another charm"),
        pytest.param(LOCAL, asks_as_released(), id="unknown charm"),
        pytest.param(LOCAL, asks("thief", charm="other", application="shop"), id="claimed name"),
        pytest.param(LOCAL, asks("remote-b", model="m", id="first"), id="moved behind an offer"),
        pytest.param(REMOTE, asks("remote-b", model="m"), id="new deployment behind an offer"),
        pytest.param(REMOTE, asks("remote-a", model="other", id="first"), id="another model"),
        pytest.param(REMOTE, asks_as_released("remote-b", model="m"), id="no id"),
        pytest.param(RELEASED_REMOTE, asks("remote-b", model="m"), id="0.5.0 and an offer on 4.0"),
        pytest.param(Record(name="app-shop.20260101t000000"), asks(), id="restored"),
        pytest.param(LOCAL.copied("app-shop.2", "then"), asks(), id="restoring"),
        pytest.param(Record(name="app-shop", state="unrecorded"), asks(), id="imported"),
        pytest.param(Record(name="app-old.1", application="shop"), asks(), id="restored under another name"),
        pytest.param(Record(name="app-remote-a.1"), asks("remote-b", model="m"), id="restored from 0.5.0"),
        pytest.param(RELEASED, asks(database="reports"), id="0.5.0 and another name"),
    ],
)
def test_an_uncertain_owner_gets_neither_the_data_nor_an_empty_database(record, requester):
    assert outcomes([record], requester) == [Uncertain((record.name,))]


@pytest.mark.parametrize(
    ("record", "requester"),
    [
        pytest.param(LOCAL, asks("blog", charm="blog"), id="another application"),
        pytest.param(LOCAL, asks(database="reports"), id="another name"),
        pytest.param(REMOTE, asks("store"), id="the same charm in another model"),
        pytest.param(Record(name="app-shop", state="dropped"), asks(), id="dropped"),
        pytest.param(Record(name="app-shop", state="dropping"), asks(), id="dropping"),
        pytest.param(LOCAL.copied("app-shop.2", "then"), asks("blog", charm="blog"), id="another's restore"),
        pytest.param(Record(name="app-blog.1", application="blog"), asks(), id="another's copy"),
        pytest.param(Record(name="app-worker", state="unrecorded"), asks(), id="a worker's"),
    ],
)
def test_an_unknown_application_gets_a_new_database(record, requester):
    (name,) = outcomes([record], requester)

    assert isinstance(name, str)
    assert name != record.name


def test_a_database_in_use_does_not_block_a_second_deployment():
    assert outcomes([LOCAL], asks("staging"), asks()) == ["app-staging", "app-shop"]


def test_a_consumer_waits_while_juju_still_lists_its_former_relation():
    former = asks("remote-a", model="m", id="first", current=REMOTE.name)

    assert outcomes([REMOTE], former, asks("remote-b", model="m", id="first"))[1] == Duplicate(REMOTE.name)
    assert outcomes([REMOTE], former, asks("remote-b", model="m"))[1] == Uncertain((REMOTE.name,))
    assert outcomes([REMOTE], asks("remote-b", model="m", id="first"), busy={REMOTE.name}) == [Duplicate(REMOTE.name)]


def test_two_relations_of_the_last_release_keep_their_shared_database():
    both = [asks_as_released(current="app-shop") for _ in range(2)]

    assert outcomes([RELEASED], *both) == ["app-shop", "app-shop"]


def test_the_applications_own_name_gets_the_database_of_the_last_release():
    reports, own = outcomes([RELEASED], asks(database="reports"), asks())

    assert own == "app-shop"
    assert reports.startswith("app-shop.")


def test_a_relation_that_changes_its_request_keeps_its_database_under_the_new_name():
    (record,) = ownership.decide([asks(database="orders", current="app-shop", was="shop")], [LOCAL], ()).values()

    assert outcomes([record], asks(database="orders")) == ["app-shop"]


def test_after_a_full_restore_no_relation_keeps_a_name_with_other_data():
    reports = asks(database="reports", was="reports", current="app-shop")
    saved_reports = reports.record("app-shop.1")

    assert outcomes([LOCAL, saved_reports], reports, asks(was="shop", current="app-shop.1")) == [
        "app-shop.1",
        "app-shop",
    ]
    assert outcomes([LOCAL], asks(charm="wiki", was="shop", current="app-shop")) == [Uncertain(("app-shop",))]


def shared():
    """Return the record of a database of 0.5.0 with two relations, of which one has got its own name since."""
    main = asks(current="app-shop")
    reports = asks(database="reports", current="app-shop")
    (record,) = set(ownership.decide([main, reports], [RELEASED], ()).values())
    assert set(ownership.decide([main, reports], [record], ()).values()) == {record}
    return record, main, reports


def test_each_relation_of_a_shared_database_finds_it_again():
    record, main, reports = shared()

    for staying, returning in [(main, asks(database="reports")), (reports, asks())]:
        (alone,) = ownership.decide([staying], [record], ()).values()
        assert outcomes([alone], staying, returning) == ["app-shop", "app-shop"]


@pytest.mark.parametrize(("is_new", "of_main"), [(False, "app-shop.1"), (True, "app-shop")])
def test_relations_that_share_move_together_unless_one_gets_an_empty_database(is_new, of_main):
    record, main, reports = shared()

    changes = ownership.hand_over([record], reports, Record(name="app-shop.1"), is_new=is_new)

    assert outcomes([change.after for change in changes], main, reports) == [of_main, "app-shop.1"]


def test_the_likeliest_database_of_a_renamed_application_comes_first():
    records = [asks(database="reports").record("app-shop"), asks().record("app-shop.1")]

    main, reports = outcomes(records, asks("store"), asks("store", database="reports"))

    assert (main.databases[0], reports.databases[0]) == ("app-shop.1", "app-shop")


def test_a_copy_for_the_same_request_is_likelier_than_an_abandoned_database():
    reports = asks(database="reports").record("app-shop.1")
    records = [
        LOCAL.abandoned("gone", "shop"),
        reports.copied("app-shop.2", "then"),
        LOCAL.copied("app-shop.3", "then"),
    ]

    assert outcomes(records, asks()) == [Uncertain(("app-shop.3", "app-shop", "app-shop.2"))]


def test_a_missing_database_whose_owner_is_waiting_does_not_block_others():
    shop, blog = asks(database="main"), asks("blog", charm="blog", database="main")

    found = outcomes([], shop, blog, asks("staging"), missing=[shop.record("app-shop")])

    assert found == [Missing("app-shop"), "app-blog", "app-staging"]


@pytest.mark.parametrize("is_blog_missing", [False, True])
def test_a_renamed_owner_waits_although_a_restore_gave_its_databases_name_to_another(is_blog_missing):
    blog = asks("blog", charm="blog")
    of_blog, of_shop = blog.record("app-blog"), asks().record("app-blog")
    records, missing = ([], [of_blog, of_shop]) if is_blog_missing else ([of_blog], [of_shop])

    decisions = outcomes(records, blog, asks("store"), missing=missing)

    assert decisions == [Missing("app-blog") if is_blog_missing else "app-blog", Missing("app-blog")]


def test_a_renamed_owner_waits_for_an_unused_database_while_juju_lists_its_old_name():
    shop, of_blog = asks(), asks("blog", charm="blog").record("app-blog")

    decisions = outcomes([of_blog], shop, asks("store"), missing=[shop.record("app-blog")])

    assert decisions == [Uncertain(("app-blog",))] * 2


def test_a_rename_that_a_restore_has_undone_does_not_block_others():
    decisions = outcomes([LOCAL], asks(), asks("staging"), missing=[asks("store").record("app-shop")])

    assert decisions == ["app-shop", "app-staging"]


def test_another_requests_database_is_not_advised_in_place_of_a_missing_one():
    reports = asks(database="reports")

    found = outcomes([LOCAL.abandoned("app-shop.2", "shop")], reports, missing=[reports.record("app-shop.1")])

    assert found == [Missing("app-shop.1")]


@pytest.mark.parametrize("other", [asks("staging"), asks(database="reports"), asks("remote-a", model="m")])
def test_a_database_reassigned_to_another_owner_or_request_is_not_a_successor(other):
    records = {"app-shop": LOCAL.abandoned("app-shop.1", "shop"), "app-shop.1": other.record("app-shop.1")}
    assert last_successor(records, "app-shop") is None

    records["app-shop.2"] = asks().record("app-shop.2")
    assert last_successor(records, "app-shop").name == "app-shop.2"


def test_a_databag_that_reads_as_empty_erases_no_record():
    leaving = ownership.parse({}, relation=1, name="remote-a", model="m", granted=Granted(REMOTE.name))

    assert ownership.decide([leaving], [REMOTE], ()) == {1: REMOTE}


def test_no_claim_gets_the_data_of_another_application():
    chance = random.Random(1)
    words = ["shop", "remote-a", "app-shop", "shop@m", "webshop", "", REMOTE.identity]
    records = [LOCAL, REMOTE, RELEASED_REMOTE, Record(name="app-shop.2")]
    for _ in range(2000):
        bag = {key: chance.choice(words) for key in ("database", "application", "charm", "application-id")}
        name, model = chance.choice([("thief", ""), ("remote-b", "m"), ("remote-a", "other"), ("shop", "m")])

        (outcome,) = outcomes(records, ownership.parse(bag, relation=1, name=name, model=model, granted=Granted()))

        assert outcome not in [record.name for record in records]


def test_new_names_are_valid_and_differ():
    names = ["shop", "wal", "my-journal", "x" * 59, "x" * 60, "x" * 61, "controller"]
    requesters = [asks(name) for name in names]
    requesters += [asks("remote-a", model=claim, application=claim) for claim in ("shop", "É/..\n", "x" * 999, ".")]

    found = outcomes([], *requesters)

    assert len(set(found)) == len(requesters)
    for name in found:
        check_name(name)
