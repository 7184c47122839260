"""Users of `connect` and `serve` are only referred to commands and arguments that exist in the wheel."""

from __future__ import annotations

import ast
import dataclasses
import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

import dbaccessor
from dbaccessor import conf
from dbaccessor.member.policy import remedies
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Peer, View
from dbaccessor.problems import phrases
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import member_conf
from message_facts import has_facts
from samples import situations
from samples.situations import NAMED, SURVIVOR, member

LIBRARY = Path(dbaccessor.__file__).parent
OF_OTHERS = re.compile(r"hactl|DbAccessor\.|ownconf\.|found=|force=|juju (run|status)|\baction [a-z]")
# These texts never reach a member of `connect` or `serve`, or name the commands of both modes.
ELSEWHERE = {
    (
        "cli/restores.py",
        " belongs to controllerd: use `hactl restore` or `hactl recover`, which keep revoked access revoked",
    ): "only controllerd's directory is refused",
    ("member/commands.py", "the cluster has no leader: see `hactl status`"): "only hactl asks for a switchover",
    (
        "client/stalls.py",
        "; if a program is holding the write lock, `dbaccessor status` or `hactl status` names it",
    ): "a client does not know the members' mode",
}


def texts_of(path: Path) -> Iterator[str]:
    """Yield the module's strings, without its docstrings."""
    nodes = list(ast.walk(ast.parse(path.read_text())))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            yield node.value


def test_mode_specific_terms_appear_only_in_the_remedy_sets():
    found = {
        (str(path.relative_to(LIBRARY)), text)
        for path in LIBRARY.rglob("*.py")
        if path.name not in ("remedies.py", "phrases.py", "catalogue.py")
        for text in texts_of(path)
        if OF_OTHERS.search(text)
    }

    assert found == ELSEWHERE.keys()


def test_connect_gets_the_remedies_of_a_member(tmp_path):
    member_conf.write(settings.parse(tmp_path, "127.0.0.1", ()), tmp_path, found=True)

    assert phrases.for_mode(conf.parse((tmp_path / conf.FILE_NAME).read_text())) is phrases.STANDALONE
    assert phrases.for_mode(NAMED) is phrases.CHARM
    assert phrases.for_mode(msgspec.structs.replace(NAMED, application="")) is phrases.IN_PROCESS


@pytest.mark.parametrize("remedy", dataclasses.astuple(phrases.STANDALONE))
def test_remedy_of_a_member_names_only_arguments_of_connect(remedy):
    assert not OF_OTHERS.search(remedy)
    assert set(re.findall(r"`(\w+)`", remedy)) <= {"members", *settings.Options.__optional_keys__}


def test_no_remedy_without_the_charm_names_hactl():
    assert [remedy for remedy in dataclasses.astuple(phrases.IN_PROCESS) if "hactl" in remedy] == []


def test_member_without_a_quorum_is_not_sent_to_a_command_that_needs_one():
    served = msgspec.structs.replace(NAMED, application="", changes=conf.Changes())

    assert remedies.no_quorum(served, ["1", "2"], ["0", "1", "2"]).remedy.endswith(
        "dbaccessor rebuild, which can lose writes"
    )
    assert "remove-member" in remedies.not_responding(served, ["1"]).remedy


def test_several_members_that_have_not_joined_are_named_in_the_plural(tmp_path):
    member_conf.write(settings.parse(tmp_path, "db1", "db1,db2,db3"), tmp_path, found=True)

    advice = remedies.unjoined_members(conf.parse((tmp_path / conf.FILE_NAME).read_text()), ["db1"])

    assert has_facts(str(advice), "members db2, db3", "not joined", "status")


def test_a_silent_member_is_not_called_a_controller():
    served = msgspec.structs.replace(NAMED, application="", changes=conf.Changes())

    problem = remedies.not_responding(served, ["1"])

    assert problem.text == "member 1 is not responding"
    assert problem.remedy.startswith("revive member 1, or")


def test_member_whose_peers_answer_without_a_node_is_not_told_to_rebuild_first():
    served = msgspec.structs.replace(NAMED, application="", changes=conf.Changes())
    peers = member("1", running=False), member("2", running=False)

    wait = decide(dataclasses.replace(SURVIVOR, conf=served, peers=peers))

    assert wait.remedy.startswith("run dbaccessor status on members 1, 2")


def test_controller_without_a_unit_is_named_by_its_id():
    assert remedies.named(msgspec.structs.replace(NAMED, units={"2": "ha/0"}), ["10", "2", "1"]) == (
        "ha/0, controllers 1, 10"
    )


def test_new_unit_advises_no_repair_while_the_members_elect_a_leader():
    wait = decide(View(conf=NAMED, peers=(member("1", running=True), member("2", running=True))))

    assert has_facts(wait.reason, "no leader")
    assert "revive" not in wait.remedy


@pytest.mark.parametrize(("seconds", "advises_repair"), [(5.0, False), (600.0, True)])
def test_new_unit_advises_a_repair_only_after_a_long_silence(seconds: float, advises_repair: bool):
    wait = decide(View(conf=NAMED, peers=tuple(Peer(i, unchanged_seconds=seconds) for i in "12")))

    assert has_facts(wait.reason, "no member", "has responded")
    assert bool(wait.remedy) == advises_repair


@pytest.mark.parametrize(
    ("members", "voters", "action"),
    [("0123", "012", "rebuild-cluster force=true"), ("012", "12", "recover-cluster")],
    ids=["two survive", "no voter does"],
)
def test_pending_unit_is_not_said_to_restore_a_quorum_that_needs_a_repair(members: str, voters: str, action: str):
    waiting = situations.conf(removed=("1", "2"), pending_units=("ha/5",), db_voters=tuple(voters))

    problem = remedies.no_quorum(waiting, ["1", "2"], list(members))

    assert "resume" not in problem.text
    assert action in problem.remedy


@pytest.mark.parametrize(
    ("absences", "facts", "level"),
    [
        ({"1": "hold", "2": "stop"}, ("ha/1 is stopped on purpose", "ha/2 is not responding"), "blocked"),
        ({"1": "restart", "2": "hold"}, ("ha/1 is restarting", "ha/2 is stopped on purpose"), "blocked"),
        ({"1": "restart", "2": "stop"}, ("ha/1 is restarting", "ha/2 is not responding"), "waiting"),
    ],
)
def test_members_that_are_absent_for_different_reasons_are_all_named(absences, facts, level):
    units = msgspec.structs.replace(NAMED, units={i: f"ha/{i}" for i in "012"})

    outage = remedies.no_quorum(units, ["1", "2"], ["0", "1", "2"], absences).as_outage()
    fault = remedies.not_responding(units, ["1", "2"], absences)

    assert all(fact in text for fact in facts for text in (outage.text, str(outage), fault.text, str(fault)))
    assert (outage.level, fault.level) == (level, "active")
    assert ("start-service" in outage.remedy) == ("hold" in absences.values())
