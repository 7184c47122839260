"""Several units keep the invariants of the address map under any order of hooks, failures and departures."""

import itertools

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from db_cluster import AppBag
from dbaccessor import conf
from dbaccessor.network.tls import cert_files, signing
from models.many_units import APP, Model
from tls import certificates

# Which unit a rule is about: the n-th of those that fit, whatever their numbers are by now.
nth = st.integers(0, 7)


class Units(RuleBasedStateMachine):
    """Every rule is something that Juju, a machine or an operator may do at any moment."""

    def __init__(self) -> None:
        super().__init__()
        self.model = Model()
        self.departed_at_founding: list[set[int]] = []

    def teardown(self) -> None:
        try:
            self.everything_settles()
        finally:
            self.model.close()

    @initialize(units=st.integers(1, 3), leader=nth)
    def deploy(self, units: int, leader: int) -> None:
        for _ in range(units):
            self.model.add_unit()
        self.model.leader = self._pick(leader)

    # Juju and its operator

    @precondition(lambda self: len(self.model.hosts) < 5)
    @rule()
    def add_unit(self) -> None:
        self.model.add_unit()

    @precondition(lambda self: len(self._staying()) > 1)
    @rule(n=nth)
    def force_remove(self, n: int) -> None:
        staying = self._staying()
        self.model.force_remove(staying[n % len(staying)])

    @precondition(lambda self: len(self._staying()) > 1)
    @rule(n=nth)
    def remove(self, n: int) -> None:
        staying = self._staying()
        self.model.dying.add(staying[n % len(staying)])

    @precondition(lambda self: len(self.model.hosts) < 4)
    @rule(new=st.integers(1, 2))
    def replace_all(self, new: int) -> None:
        old = list(self.model.hosts)
        for _ in range(new):
            self.model.leader = self.model.add_unit()
        for number in old:
            self.model.force_remove(number)

    @precondition(lambda self: self.model.dying - self.model.left)
    @rule(n=nth)
    def a_leaver_leaves_the_relation(self, n: int) -> None:
        leaving = sorted(self.model.dying - self.model.left)
        self.model.left.add(leaving[n % len(leaving)])

    @precondition(lambda self: self.model.dying)
    @rule(n=nth)
    def removal_ends(self, n: int) -> None:
        dying = sorted(self.model.dying)
        self.model.force_remove(dying[n % len(dying)])

    @rule(n=nth)
    def leadership_moves(self, n: int) -> None:
        self.model.leader = self._pick(n)

    @rule(observer=nth, peer=st.integers(0, 12))
    def a_peer_is_told_of(self, observer: int, peer: int) -> None:
        self.model.tell(self._pick(observer), peer)

    @rule(n=nth, count=st.integers(0, 2), network=st.integers(1, 2))
    def addresses_change(self, n: int, count: int, network: int) -> None:
        host = self.model.hosts[self._pick(n)]
        host.addresses = [f"10.{network + i}.0.{host.number + 10}/24" for i in range(count)]

    @rule(space=st.sampled_from(["", "blue", "red"]))
    def the_option_changes(self, space: str) -> None:
        self.model.space = space

    # Hooks, whole and broken, and nodes that act by themselves

    @rule(n=nth)
    def a_hook(self, n: int) -> None:
        self.model.hook(self._pick(n))

    @rule(n=nth)
    def a_hook_of_everybody(self, n: int) -> None:
        numbers = sorted(self.model.hosts)
        for number in numbers[n:] + numbers[:n]:
            for peer in range(self.model.next_number):
                self.model.tell(number, peer)
            self.model.hook(number)

    @precondition(lambda self: self.model.leader is not None)
    @rule(acts=st.booleans())
    def a_hook_of_the_leader(self, acts: bool) -> None:
        assert self.model.leader is not None
        self.model.hook(self.model.leader, node_acts=acts)

    @rule(n=nth, acts=st.booleans())
    def a_hook_that_fails(self, n: int, acts: bool) -> None:
        number = self._pick(n)
        before = (dict(self.model.app_bag), dict(self.model.hosts[number].bag))

        self.model.hook(number, fails=True, node_acts=acts)

        # Only a leaving unit's hook cannot fail: it does nothing that could.
        if number not in self.model.dying:
            assert (self.model.app_bag, self.model.hosts[number].bag) == before

    @precondition(lambda self: self.model.leader is not None)
    @rule(n=nth)
    def the_leader_fails_and_another_takes_over(self, n: int) -> None:
        assert self.model.leader is not None
        for peer in range(self.model.next_number):
            self.model.tell(self.model.leader, peer)
        self.model.hook(self.model.leader, fails=True)
        self.leadership_moves(n)
        self.a_hook_of_everybody(n)

    @rule(n=nth)
    def a_node_looks_at_its_file(self, n: int) -> None:
        self.model.node_acts(self._pick(n))

    # What must hold after every single step

    @invariant()
    def no_cluster_is_founded_beside_one_whose_founder_is_there(self) -> None:
        foundings = self.model.foundings
        while len(self.departed_at_founding) < len(foundings):
            self.departed_at_founding.append(set(range(self.model.next_number)) - set(self.model.hosts))
        for (earlier, _), (position, _) in itertools.product(foundings, enumerate(foundings, start=0)):
            first = next(i for i, (unit, _) in enumerate(foundings) if unit == earlier)
            if first < position:
                assert earlier in self.departed_at_founding[position], foundings
        assert len({uuid for _, uuid in foundings}) == len(foundings), foundings

    @invariant()
    def no_cluster_is_founded_beside_a_member_of_one_that_was_published_as_founded(self) -> None:
        founded = {bag.cluster_uuid for bag in self.model.published if bag.bootstrapped}
        members = {host.node.cluster for host in self.model.hosts.values()} & founded
        assert len(members) <= 1, members

    @invariant()
    def the_published_generation_never_runs_backwards(self) -> None:
        for old, new in itertools.pairwise(self.model.published):
            assert new.generation >= old.generation
            if new.generation == old.generation:
                assert new.digest() == old.digest()

    @invariant()
    def no_file_is_ever_one_that_its_reader_refuses(self) -> None:
        for host in self.model.hosts.values():
            for old, new in itertools.pairwise(host.seen_confs):
                assert conf.successor_problem(old, new) is None

    @invariant()
    def a_listed_unit_stays_listed_until_it_has_departed(self) -> None:
        for old, new in itertools.pairwise(self.model.published[-2:]):
            lost = {*old.addresses, *old.units} - {*new.addresses, *new.unresolved}
            assert lost <= set(new.departed)
            assert not set(old.addresses) & set(new.unresolved)

    @invariant()
    def what_departed_never_comes_back_and_was_really_gone(self) -> None:
        for old, new in itertools.pairwise(self.model.published[-2:]):
            assert set(old.departed) <= set(new.departed)
        for bag in self.model.published[-1:]:
            assert not set(bag.departed) & {*bag.addresses, *bag.unresolved}
            assert not set(bag.departed) & {str(n) for n in self.model.hosts}

    @invariant()
    def nobody_is_named_with_an_address_that_it_did_not_publish(self) -> None:
        for bag in self.model.published[-1:]:
            for controller_id, address in bag.addresses.items():
                assert bag.units[controller_id] == f"{APP}/{controller_id}"
                assert address.startswith("10.")

    # And when nothing happens any more

    def everything_settles(self) -> None:
        model = self.model
        self._nobody_who_leaves_keeps_others_out()
        for number in sorted(model.dying):
            model.force_remove(number)
        if not model.hosts:
            return
        if model.leader is None:
            model.leader = min(model.hosts)
        for _ in range(8):
            before = self._all()
            self.a_hook_of_everybody(0)
            for number in model.hosts:
                model.node_acts(number)
            if self._all() == before:
                break
        else:
            raise AssertionError("hooks go on changing things")

        bag = model.published[-1]
        assert {*bag.addresses, *bag.unresolved} == {str(n) for n in model.hosts}
        assert {h.conf.generation for h in model.hosts.values() if h.conf} <= {bag.generation}
        for host in model.hosts.values():
            assert host.conf is not None
            assert host.conf.covered() == bag.conf("x", network_latency_ms=10, extra={}).covered()
        self._the_space_is_what_the_bindings_say(bag)
        in_force = {h.node.cluster for h in model.hosts.values() if h.node.cluster} & {bag.cluster_uuid}
        assert len(in_force) <= 1
        if in_force:
            assert bag.bootstrapped
        self._all_are_certified(bag)

    def _nobody_who_leaves_keeps_others_out(self) -> None:
        """The machine of one that is leaving may be dead: it is in the relation for as long as nobody uses force."""
        staying = self._staying()
        if not staying:
            return
        if self.model.leader not in staying:
            self.model.leader = staying[0]
        for _ in range(3):
            self.a_hook_of_everybody(0)
        bag = AppBag.parse(self.model.app_bag)
        assert {str(n) for n in staying} <= {*bag.addresses, *bag.unresolved}

    def _the_space_is_what_the_bindings_say(self, bag: AppBag) -> None:
        has = {f"{a.rpartition('.')[0]}.0/24" for host in self.model.hosts.values() for a in host.addresses}
        wanted = conf.ManagementSpace(self.model.space, tuple(sorted(has))) if self.model.space else None
        assert bag.management_space == wanted

    def _all_are_certified(self, bag: AppBag) -> None:
        """Everybody has a certificate of the one authority in force, whose key the secret holds."""
        hosts = self.model.hosts.values()
        for host in hosts:
            folder = host.state_dir / cert_files.DIRECTORY
            files = {file.name: file.read_bytes() for file in folder.iterdir()}
            assert cert_files.check(files, str(host.number)).authorities[0] == signing.pem(
                signing.certificates(files["ca.pem"])[0]
            )
            assert files["ca.pem"].decode() == "".join(bag.pki.trusted)
        (secret,) = self.model.secrets
        assert secret.latest_content is not None
        assert signing.Authority.parse(dict(secret.latest_content)).id == bag.pki.authority
        assert len(bag.pki.trusted) == 1
        assert set(bag.pki.issued) == {str(n) for n in self.model.hosts}
        trusted = {certificates.digest(certificate) for certificate in bag.pki.trusted}
        for earlier in self.model.published:
            for controller_id, issued in earlier.pki.issued.items():
                assert controller_id not in bag.departed or issued.authority not in trusted

    def _all(self) -> object:
        hosts = self.model.hosts.values()
        return (
            dict(self.model.app_bag),
            [dict(h.bag) for h in hosts],
            [h.conf for h in hosts],
            [h.node.cluster for h in hosts],
        )

    def _staying(self) -> list[int]:
        return sorted(set(self.model.hosts) - self.model.dying)

    def _pick(self, n: int) -> int:
        numbers = sorted(self.model.hosts)
        return numbers[n % len(numbers)]


def test_replacing_a_unit_retires_the_authority_that_signed_for_it():
    units = Units()
    units.deploy(3, 0)
    for _ in range(3):
        units.a_hook_of_everybody(0)
    before = AppBag.parse(units.model.app_bag).pki

    units.model.dying.add(2)  # Its machine is dead: none of its hooks runs.
    units.model.add_unit()
    for _ in range(3):
        units.a_hook_of_everybody(0)
    assert set(AppBag.parse(units.model.app_bag).pki.issued) == {"0", "1", "2", "3"}
    units.model.force_remove(2)
    units.teardown()

    after = units.model.published[-1].pki
    assert before.authority != after.authority
    assert before.trusted[0] in after.retired


TestUnits = pytest.mark.timeout(600)(pytest.mark.slow(Units.TestCase))
TestUnits.settings = settings(
    max_examples=settings().max_examples // 8,
    # Shrinking a failure takes many minutes of hooks: add Phase.shrink when there is one to look at.
    phases=[Phase.explicit, Phase.reuse, Phase.generate],
    stateful_step_count=40,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.filter_too_much],
)
