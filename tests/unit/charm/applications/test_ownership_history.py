"""After any sequence of events, an application has its latest data, has what the operator chose, or is waiting.

Each database's content is the tuple of its writes. What an application expects is tracked separately from the records.
"""

import itertools
from dataclasses import dataclass

import msgspec
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule, run_state_machine_as_test

from applications import ownership
from applications.ownership import Granted
from controller.domain import database_upkeep
from controller.unit.database_records import Record, last_successor
from dbaccessor import errors


@dataclass(frozen=True)
class Endpoint:
    """One database of an application. Without a `request`, it asks under the application's present name."""

    charm: str
    request: str = ""
    model: str = ""
    has_old_library: bool = False


ENDPOINTS = (
    Endpoint("shop"),
    Endpoint("shop", request="reports"),
    Endpoint("blog", model="another"),
    Endpoint("wiki", has_old_library=True),
    Endpoint("mail", has_old_library=True),
)
endpoints = st.sampled_from(ENDPOINTS)
choices = st.integers(0, 11)


def pick(among, choice):
    among = list(among)
    return among[choice % len(among)] if among else None


class History(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.numbers = itertools.count(1)
        self.names = {endpoint.charm: endpoint.charm for endpoint in ENDPOINTS}
        self.relations = {}
        self.granted = {}
        self.remembered = []
        self.records = {}
        self.content = {}
        self.backups = []
        self.expected = {}  # For each endpoint, the name and content of its database.
        self.known_charms = set()
        self.abandoned = set()

    def requester(self, endpoint):
        relation = self.relations[endpoint]
        name = self.names[endpoint.charm]
        bag = {"database": endpoint.request or name}
        if not endpoint.has_old_library:
            bag |= {"application": name, "charm": endpoint.charm}
        if endpoint.model:
            bag["application-id"] = f"id of {name}"
            name = f"remote-{relation}"
        granted = self.granted.get(endpoint, Granted())
        return ownership.parse(bag, relation=relation, name=name, model=endpoint.model, granted=granted)

    def missing(self):
        return ownership.find_missing(self.remembered, self.records.values())

    def unused(self):
        used = {granted.database for granted in self.granted.values()}
        return [record for record in self.records.values() if record.name not in used and record.state != "dropped"]

    def give_up(self, database):
        self.expected = {endpoint: had for endpoint, had in self.expected.items() if had[0] != database}

    @initialize(related=st.lists(endpoints, min_size=2, unique=True))
    def deploy(self, related):
        for endpoint in related:
            self.back_up()
            self.relate(endpoint)
            self.run_a_hook_and_write()

    @rule(endpoint=endpoints)
    def relate(self, endpoint):
        self.unrelate(endpoint)
        self.relations[endpoint] = next(self.numbers)

    @rule(endpoint=endpoints)
    def unrelate(self, endpoint):
        self.relations.pop(endpoint, None)
        self.granted.pop(endpoint, None)

    @rule(charm=st.sampled_from(["shop", "blog", "wiki"]))
    def rename(self, charm):
        self.names[charm] = f"{charm}{next(self.numbers)}"
        for endpoint in list(self.relations):
            if endpoint.charm == charm:
                self.relate(endpoint)

    @rule()
    def back_up(self):
        saved = {endpoint: had for endpoint, had in self.expected.items() if self.content.get(had[0]) == had[1]}
        self.backups.append((dict(self.records), dict(self.content), saved, set(self.abandoned)))

    @rule(backup=choices)
    def restore_everything(self, backup):
        self.records, self.content, saved, self.abandoned = (part.copy() for part in pick(self.backups, backup))
        self.expected |= saved

    @rule(backup=choices, database=choices, finishes=st.booleans())
    def restore_one(self, backup, database, finishes):
        records, content, _, abandoned = pick(self.backups, backup)
        if (source := pick(content, database)) is None:
            return
        try:
            saved = database_upkeep.choose_source(records, source, "")
        except errors.Refused:
            assert source in abandoned or not records[source].is_whole
            successor = last_successor(records, source)
            assert successor is None or successor.name not in abandoned
            saved = database_upkeep.choose_source(records, source, source)
        else:
            assert source not in abandoned
        copy = saved.copied(f"{ownership.stem(source)}.{next(self.numbers)}", "then")
        self.records[copy.name] = msgspec.structs.replace(copy, state="ready") if finishes else copy
        self.content[copy.name] = content[source] if finishes else ("a part",)

    @rule(receiver=choices, database=st.none() | choices)
    def hand_over(self, receiver, database):
        if (endpoint := pick(self.relations, receiver)) is None:
            return
        requester = self.requester(endpoint)
        missing = self.missing()
        target = None if database is None else pick((each for each in self.unused() if each.is_whole), database)
        if is_new := target is None:
            target = Record(name=ownership.new_name(requester, {*self.records, *(each.name for each in missing)}))
        for change in ownership.hand_over(self.records.values(), requester, target, is_new=is_new):
            self.records[change.after.name] = change.after
        self.remembered = ownership.remember(missing, self.records.values())
        self.give_up(target.name)
        self.expected[endpoint] = target.name, self.content.setdefault(target.name, ())
        self.abandoned = (self.abandoned | {requester.current}) - {target.name}
        self.run_a_hook_and_write()
        assert self.granted[endpoint].database == target.name

    @rule(database=choices)
    def drop(self, database):
        if (record := pick(self.unused(), database)) is None:
            return
        earlier = ownership.remember(self.missing(), self.records.values())
        self.remembered = [each for each in earlier if each.name != record.name]
        self.records[record.name] = Record(name=record.name, state="dropped", note=record.note)
        del self.content[record.name]
        self.give_up(record.name)

    @rule()
    def found_a_new_cluster(self):
        self.records, self.content, self.abandoned = {}, {}, set()

    @invariant()
    def run_a_hook_and_write(self):
        requesters = {endpoint: self.requester(endpoint) for endpoint in self.relations}
        missing = self.missing()
        decisions = ownership.decide(requesters.values(), self.records.values(), (), (), missing)
        self.granted = {}
        for endpoint, requester in requesters.items():
            decision = decisions[requester.relation]
            if not isinstance(decision, Record):
                # An application that sends no charm name may be any other after a rename, and vice versa.
                nameless = {each.charm for each in ENDPOINTS if each.has_old_library}
                is_ambiguous = endpoint.has_old_library or nameless & self.known_charms
                assert endpoint.charm in self.known_charms or is_ambiguous, f"a new application waits: {decision}"
                continue
            found = self.content.get(decision.name, ())
            assert found == self.expected.get(endpoint, ("", ()))[1], f"{endpoint} gets other data in {decision.name}"
            self.records[decision.name] = decision
            self.granted[endpoint] = Granted(decision.name, requester.request, requester.charm)
            self.content[decision.name] = (*found, next(self.numbers))
            self.expected[endpoint] = decision.name, self.content[decision.name]
            self.known_charms.add(endpoint.charm)
        if requesters:
            self.remembered = ownership.remember(missing, self.records.values())


@pytest.mark.parametrize("histories", [25, pytest.param(2000, marks=pytest.mark.long)])
def test_an_application_has_its_latest_data_or_the_operators_choice_or_waits(histories):
    run_state_machine_as_test(
        History, settings=settings(max_examples=histories, stateful_step_count=30, derandomize=True)
    )
