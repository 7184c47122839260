"""The chapters of the demo. Each one changes the cluster, waits for the expected result, and measures the time.

No time decides a check, because a busy machine is no fault of the cluster. scripts/bench judges the speed.
"""

from __future__ import annotations

import functools
import json
import time

from demo import event_log, history, machine_log
from demo.report import Findings
from demo.stage import APP, Failed, Stage
from demo.telling import Check, Teller
from demo.waits import HOOKS_SECONDS, RECOVER_SECONDS, Waits, controllers_of, describe_roles

_KILLS = 5
_MACHINES = 12
_AGENTS = 4
_MAX_AGENTS = 12


class Story:
    """One run of the demo. `findings` keeps all results, even if a chapter fails."""

    def __init__(self, stage: Stage, teller: Teller, findings: Findings) -> None:
        self._stage = stage
        self._waits = Waits(stage)
        self._teller = teller
        self._findings = findings
        self._writes = False

    def tell(self) -> None:
        """Run all chapters. If one cannot continue, its Failed is raised and the others are skipped."""
        for chapter in (
            self._one_unit,
            self._three_units,
            self._kill_the_leader,
            self._machines,
            self._agents_and_a_client,
            self._power_cut,
            self._two_addresses,
            self._five_units,
            self._shrink_in_order,
            self._lose_two_at_once,
            self._history,
        ):
            chapter()

    def tell_briefly(self) -> None:
        """Run the chapters of `--quick`. Raises Failed."""
        self._one_unit()
        self._three_units()
        self._kill_the_leader(kills=1)
        self._two_addresses()
        self._shrink_in_order()

    def grow_again(self) -> tuple[str, str]:
        """Grow from one unit to three, for `--keep`. Return the leader's unit and another one. Raises Failed."""
        self._teller.chapter("Three again, for you")
        return self._grow_to_three()

    def _grow_to_three(self) -> tuple[str, str]:
        self._stage.juju("add-unit", APP, "-n", "2")
        self._waits.until_active(3)
        self._waits.until_roles("three voters", {"voter": 3})
        leader = self._waits.settled_leader()
        follower = next(u for u in sorted(self._stage.units(), key=_number) if u != leader)
        self._waits.until_healthy(follower)
        return leader, follower

    def _one_unit(self) -> None:
        self._teller.chapter("One unit")
        self._stage.juju("deploy", ".", APP)
        self._waits.until_active(1)
        self._write()
        self._waits.until_written_after(time.monotonic())
        self._holds("a lone unit is active and writable", "the writer outside has its first row acknowledged")

    def _three_units(self) -> None:
        self._teller.chapter("Two more: three voters")
        self._stage.juju("add-unit", APP, "-n", "2")
        self._waits.until_roles("three voters", {"voter": 3})
        reached = self._waits.roles_since({"voter": 3})
        self._waits.until_active(3)
        started = max(self._stage.service_started(unit) for unit in self._stage.units())
        took = self._findings.to_three_voters_s = round(reached - started, 2)
        self._holds("three units are three voters", f"{took:.1f} s after the third controllerd was started")
        self._show_hactl()

    def _kill_the_leader(self, kills: int = _KILLS) -> None:
        self._teller.chapter("kill -9 of the leader's controllerd" + (f", {kills} times" if kills > 1 else ""))
        gaps: list[float] = []
        for count in range(1, kills + 1):
            leader = self._waits.settled_leader()
            begun = time.monotonic()
            self._stage.juju("kill", leader)
            self._waits.until_written_after(time.monotonic())
            self._waits.until_healthy(leader)
            gap = history.gap_ms(self._stage.attempts(), history.Outage(begun, time.monotonic()))
            if gap is None:
                raise Failed("no row was acknowledged after the kill")
            gaps.append(gap)
            self._teller.say(f"kill {count}: {gap:.0f} ms without a committed row; {leader} is back")
        self._findings.failover_ms = gaps
        self._holds("writes go on, and the killed controller returns", f"the longest pause was {max(gaps):.0f} ms")

    def _machines(self) -> None:
        self._teller.chapter("The controller that adds machines dies")
        unit = min(self._stage.units(), key=_number)
        self._hactl(unit, "controller-config", f"local-provider={self._stage.cloud()}")
        self._hactl(unit, "add-machine", "-n", str(_MACHINES))
        self._stage.until("the first machines", lambda: self._waits.started(unit, 2), RECOVER_SECONDS)
        first = machine_log.askers(self._stage.cloud_log())[-1]
        victim = self._stage.unit_of(_controller(first))
        self._teller.say(f"{first} makes them, which is {victim}")
        begun = time.monotonic()
        self._stage.juju("kill", victim)
        successor = self._waits.until_taken_over(begun)
        took = self._findings.takeover_s = round(successor.at - begun, 2)
        self._holds("another controller takes over", f"{successor.who} spoke to the cloud {took:.1f} s after the kill")
        asked = next(u for u in sorted(self._stage.units(), key=_number) if u != victim)
        self._stage.until(
            f"{_MACHINES} machines", lambda: self._waits.started(asked, _MACHINES), RECOVER_SECONDS + _MACHINES
        )
        lives = machine_log.lives(self._stage.cloud_log())
        doubled = machine_log.doubled(lives)
        there = self._findings.machines = sum(life.ended is None for life in lives)
        self._check(
            "each machine has one instance, by the cloud's own log",
            not doubled and there == len(lives) == _MACHINES,
            "; ".join(doubled) or f"{len(lives)} were made, {there} are there",
        )
        self._hactl(asked, "remove-machine", *map(str, range(_MACHINES)))
        self._stage.until("them to be gone", self._waits.no_instance, RECOVER_SECONDS + _MACHINES)
        self._waits.until_healthy(victim)

    def _agents_and_a_client(self) -> None:
        self._teller.chapter("Agents and a client lose the controller they talk to")
        unit = min(self._stage.units(), key=_number)
        visitors = self._stage.visitors
        self._stage.register_client(unit)
        hers = self._waits.until_logged_in()
        machines: list[int] = []
        # Agents choose controllers at random. Add more until one is connected to the client's controller.
        while len(machines) < _AGENTS or hers not in controllers_of(visitors.agents()):
            if len(machines) == _MAX_AGENTS:
                raise Failed(f"none of {_MAX_AGENTS} agents came to controller {hers}")
            machines.append(self._stage.add_agent(unit))
            self._stage.until("the agent to be connected", self._waits.all_connected, RECOVER_SECONDS)
        before = visitors.agents()
        cut = [n for n, (controller, _) in enumerate(before) if controller == hers]
        self._teller.say(f"the client and {len(cut)} of {len(before)} agents talk to controller {hers}")
        begun = time.monotonic()
        self._stage.juju("kill", self._stage.unit_of(hers))
        let_in = self._waits.until_logged_in()
        self._holds(
            "the client logs in again", f"at controller {let_in}, {time.monotonic() - begun:.1f} s after the kill"
        )

        def all_again() -> tuple[bool, str]:
            now = visitors.agents()
            back = [n for n in cut if now[n][0] and now[n][1] > before[n][1]]
            return len(back) == len(cut) and all(c for c, _ in now), f"{len(back)} of {len(cut)} are connected again"

        self._stage.until("the agents to be connected again", all_again, RECOVER_SECONDS)
        self._holds("its agents are connected again", f"{len(cut)} after {time.monotonic() - begun:.1f} s")
        visitors.end()
        self._hactl(self._stage.unit_of(let_in), "remove-machine", *map(str, machines))
        self._waits.until_healthy(self._stage.unit_of(hers))

    def _hactl(self, unit: str, *words: str) -> None:
        self._stage.juju("exec", "--unit", unit, "--", "hactl", *words)

    def _power_cut(self) -> None:
        self._teller.chapter("A power cut of all three at once")
        cut = time.monotonic()
        self._stage.juju("restart-all")
        dark = time.monotonic()
        back = self._waits.until_written_after(dark)
        self._waits.until_active(3)
        self._waits.until_healthy(f"{APP}/0")
        self._findings.power_cut_s = round(back - cut, 2)
        self._holds("the cluster comes back from a power cut", f"the next row {back - cut:.1f} s after the cut")

    def _two_addresses(self) -> None:
        self._teller.chapter("A unit with two addresses: it does not guess")
        before = set(self._stage.units())
        self._stage.juju("add-unit", APP, "--extra-address", "10.99.0.14/24")
        (new,) = set(self._stage.units()) - before
        self._stage.until(
            f"{new} to say which address it cannot choose", self._waits.has_status(new, "blocked"), HOOKS_SECONDS
        )
        message = self._waits.message(new)
        self._check("blocked names the remedy", "juju bind" in message and "db-cluster" in message, message)
        self._stage.juju("add-space", "database", "10.77.0.0/24")
        self._stage.juju("bind", APP, "db-cluster=database")
        self._waits.until_active(4)
        self._holds("it unblocks by itself once bound", f"{new} is active")

    def _five_units(self) -> None:
        self._teller.chapter("Five units: three voters, two stand-bys")
        self._stage.juju("add-unit", APP)
        self._waits.until_active(5)
        self._waits.until_roles("3 voters and 2 stand-bys", {"voter": 3, "stand-by": 2})
        self._holds("five units are 3 voters and 2 stand-bys", describe_roles(self._stage.roles()))

    def _shrink_in_order(self) -> None:
        self._teller.chapter("Down to one, in order")
        # In this order, the leader and the unit that founded the cluster leave, too.
        for unit in sorted(self._stage.units(), key=_number)[:-1]:
            begun = time.monotonic()
            left = len(self._stage.units()) - 1
            self._stage.juju("remove-unit", unit)
            self._stage.until(f"{unit} to be gone", self._waits.gone(unit), HOOKS_SECONDS)
            self._stage.until(
                f"Dqlite to have {left} members", functools.partial(self._waits.members, left), RECOVER_SECONDS
            )
            self._waits.until_written_after(time.monotonic())
            gap = history.gap_ms(self._stage.attempts(), history.Outage(begun, time.monotonic())) or 0.0
            self._teller.say(f"{unit} left; at most {gap:.0f} ms without a committed row")
        self._waits.until_active(1)
        self._waits.until_roles("one voter", {"voter": 1})
        self._holds("an orderly shrink ends in one writable voter", describe_roles(self._stage.roles()))

    def _lose_two_at_once(self) -> None:
        self._teller.chapter("Three again, then two are lost at once")
        leader, survivor = self._grow_to_three()
        victims = [unit for unit in self._stage.units() if unit != survivor]
        epoch = self._epoch(leader)
        self._rest()
        end = self._stage.last_index(leader)
        self._stage.until(
            f"{survivor} to have everything that {leader} has",
            self._waits.reaches(survivor, end),
            RECOVER_SECONDS,
        )
        self._teller.say(f"{survivor}, no leader, has the log up to index {end}; the writer rests")
        begun = time.monotonic()
        self._stage.juju("remove-unit", "--force", *victims)
        self._write()
        back = self._waits.until_written_after(begun)
        self._findings.scale_to_one_s = round(back - begun, 2)
        self._holds("the survivor reconfigures itself and is writable", f"{back - begun:.1f} s after the loss")
        self._waits.until_active(1)
        self._check(
            "the epoch rose by one",
            self._epoch(survivor) == epoch + 1,
            f"from {epoch} to {self._epoch(survivor)}",
        )
        self._waits.until_roles("one voter", {"voter": 1})
        self._show_hactl()

    def _history(self) -> None:
        self._teller.chapter("The cluster tells its own story")
        unit, seen = min(self._stage.units()), self._stage.events("members")
        hactl = ("exec", "--unit", unit, "--", "hactl", "history", "--limit", "1000")
        events = json.loads(self._stage.juju(*hactl, "--format", "json"))["events"]
        for event in events:
            if event["kind"] in ("leader", "member", "epoch"):
                self._teller.say(f"{event['time'][11:19]}  {event['text']}")
        leaders = [each["leader"] for each in seen if each["leader"] is not None]
        joined = sorted({member for each in seen for member in each["roles"]} - {leaders[0]})
        lacking = event_log.missing([event["text"] for event in events], leaders, joined)
        self._check(
            "the history has every leader, every join and the forced reconfiguration",
            not lacking,
            f"it lacks: {'; '.join(lacking)}" if lacking else f"{len(events)} events",
        )

    def count_rows(self) -> None:
        """Read all rows back, and compare them with the history. Raises Failed if they cannot be read."""
        self._teller.chapter("Every row is counted")
        self._rest()
        self._stage.outsider("read")
        self._stage.until(
            "the rows to be read back",
            lambda: (bool(self._stage.events("rows")), "the outsider reads"),
            RECOVER_SECONDS,
        )
        told = self._stage.events("rows")[-1]
        if "error" in told:
            raise Failed(f"the rows could not be read back: {told['error']}")
        verdict = history.judge(self._stage.attempts(), dict(told["rows"]))
        self._findings.verdict = verdict
        self._check(
            "every acknowledged row is there, once, and no refused one",
            not verdict.wrong and verdict.acknowledged > 0,
            "; ".join(f"{what}: {list(n)[:20]}" for what, n in verdict.wrong.items())
            or f"{verdict.acknowledged} acknowledged, {verdict.refused} refused, {verdict.indefinite} indefinite",
        )

    # The parts of the chapters

    def _check(self, name: str, ok: bool, detail: str) -> None:
        check = Check(name, ok, detail)
        self._findings.checks.append(check)
        self._teller.check(check)

    def _holds(self, name: str, detail: str) -> None:
        """Record a check that a wait has already confirmed."""
        self._check(name, True, detail)

    def _rest(self) -> None:
        """Let the writer finish its current row, and then pause."""
        if not self._writes:
            return
        self._writes = False
        rests = len(self._stage.events("resting"))
        self._stage.outsider("rest")
        self._stage.until(
            "the writer to finish its row",
            lambda: (len(self._stage.events("resting")) > rests, "still writing"),
            RECOVER_SECONDS,
        )

    def _write(self) -> None:
        self._stage.outsider("write")
        self._writes = True

    def _epoch(self, unit: str) -> int:
        """Return the number of the unit's epoch. Raises Failed if the unit is in no cluster."""
        status = self._stage.hactl(unit)
        if status is None or status.cluster is None:
            raise Failed(f"{unit} is in no cluster: {status.reason if status else 'it does not answer'}")
        return status.cluster.epoch.number

    def _show_hactl(self) -> None:
        unit = min(self._stage.units(), key=_number)
        self._waits.until_healthy(unit)  # `hactl status` fails on a cluster that is not healthy.
        for line in self._stage.juju("exec", "--unit", unit, "--", "hactl", "status").splitlines():
            self._teller.say(line)


def _controller(asker: str) -> str:
    """Return the controller's id from a text like "controller 2, token 1.7"."""
    return asker.split()[1].rstrip(",")


def _number(unit: str) -> int:
    return int(unit.rpartition("/")[2])
