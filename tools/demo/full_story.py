"""The full version of the demo, whose extra chapters need localjuju's machines, cloud and hooks."""

from __future__ import annotations

import functools
import json
import time

from demo import event_log, history, machine_log
from demo.deployment import APP, Failed, unit_number
from demo.on_localjuju import OnLocaljuju
from demo.report import Findings
from demo.stage import Stage
from demo.story import Story
from demo.telling import Teller
from demo.waits import HOOKS_SECONDS, RECOVER_SECONDS, controllers_of, describe_roles

_KILLS = 5
_MACHINES = 12
_AGENTS = 4
_MAX_AGENTS = 12


class FullStory(Story):
    def __init__(self, stage: Stage, teller: Teller, findings: Findings, localjuju: OnLocaljuju) -> None:
        super().__init__(stage, teller, findings)
        self._localjuju = localjuju

    def tell(self) -> None:
        """Run all chapters. If one cannot continue, its Failed is raised and the others are skipped."""
        for chapter in (
            self._deploy_one_unit,
            self._scale_to_three,
            self._kill_the_leader,
            self._kill_provisioner,
            self._kill_connected_controller,
            self._power_cut,
            self._add_ambiguous_unit,
            self._scale_to_five,
            self._scale_down,
            self._lose_two_units,
            self._check_history,
        ):
            chapter()

    def _kill_the_leader(self) -> None:
        self._teller.chapter(f"Kill the database leader with kill -9, {_KILLS} times")
        gaps: list[float] = []
        for count in range(1, _KILLS + 1):
            leader = self._waits.settled_leader()
            start_time = time.monotonic()
            self._localjuju.juju("kill", leader)
            self._waits.until_written_after(time.monotonic())
            self._waits.until_healthy(leader)
            gap = self._gap_ms(start_time)
            gaps.append(gap)
            self._teller.say(f"kill {count}: writes paused for {gap:.0f} ms; {leader} has rejoined")
        self._findings.failover_ms = gaps
        self._record_pass("writes resume and the killed controller rejoins", f"longest write outage {max(gaps):.0f} ms")

    def _kill_provisioner(self) -> None:
        self._teller.chapter("Kill the controller that is provisioning machines")
        unit = min(self._stage.units(), key=unit_number)
        self._localjuju.hactl(unit, "controller-config", f"local-provider={self._localjuju.cloud()}")
        self._localjuju.hactl(unit, "add-machine", "-n", str(_MACHINES))
        self._stage.until("the first machines to start", lambda: self._waits.started(unit, 2), RECOVER_SECONDS)
        first = machine_log.askers(self._localjuju.cloud_log())[-1]
        victim = self._stage.unit_of(_controller(first))
        self._teller.say(f"{first} is provisioning the machines, on {victim}")
        start_time = time.monotonic()
        self._localjuju.juju("kill", victim)
        successor = self._until_taken_over(start_time)
        elapsed = self._findings.takeover_s = round(successor.at - start_time, 2)
        self._record_pass(
            "another controller takes over provisioning",
            f"{successor.who} called the cloud {elapsed:.1f} s after the kill",
        )
        survivor = next(u for u in sorted(self._stage.units(), key=unit_number) if u != victim)
        self._stage.until(
            f"{_MACHINES} machines to start",
            lambda: self._waits.started(survivor, _MACHINES),
            RECOVER_SECONDS + _MACHINES,
        )
        lives = machine_log.lives(self._localjuju.cloud_log())
        doubled = machine_log.doubled(lives)
        running_count = self._findings.machines = sum(life.ended is None for life in lives)
        self._check(
            "the cloud's log shows exactly one instance per machine",
            not doubled and running_count == len(lives) == _MACHINES,
            "; ".join(doubled) or f"{len(lives)} created, {running_count} running",
        )
        self._localjuju.hactl(survivor, "remove-machine", *map(str, range(_MACHINES)))
        self._stage.until("the machines to be removed", self._no_instance, RECOVER_SECONDS + _MACHINES)
        self._waits.until_healthy(victim)

    def _kill_connected_controller(self) -> None:
        self._teller.chapter("Kill a controller that agents and a client are using")
        unit = min(self._stage.units(), key=unit_number)
        visitors = self._stage.visitors
        self._stage.register_client(unit)
        client_controller = self._waits.until_logged_in()
        machines: list[int] = []
        # Agents choose controllers at random. Add more until one is connected to the client's controller.
        while len(machines) < _AGENTS or client_controller not in controllers_of(visitors.agents()):
            if len(machines) == _MAX_AGENTS:
                raise Failed(f"none of the {_MAX_AGENTS} agents connected to controller {client_controller}")
            machines.append(self._stage.add_agent(unit))
            self._stage.until("the agent to connect", self._waits.all_connected, RECOVER_SECONDS)
        before = visitors.agents()
        affected = [n for n, (controller, _) in enumerate(before) if controller == client_controller]
        self._teller.say(
            f"the client and {len(affected)} of {len(before)} agents are connected to controller {client_controller}"
        )
        start_time = time.monotonic()
        self._localjuju.juju("kill", self._stage.unit_of(client_controller))
        new_controller = self._waits.until_logged_in()
        self._record_pass(
            "the client logs in again",
            f"to controller {new_controller}, {time.monotonic() - start_time:.1f} s after the kill",
        )

        def all_reconnected() -> tuple[bool, str]:
            now = visitors.agents()
            moved = [n for n in affected if now[n][0] and now[n][1] > before[n][1]]
            return len(moved) == len(affected) and all(
                c for c, _ in now
            ), f"{len(moved)} of {len(affected)} have reconnected"

        self._stage.until("the agents to reconnect", all_reconnected, RECOVER_SECONDS)
        self._record_pass(
            "the agents reconnect", f"{len(affected)} reconnected within {time.monotonic() - start_time:.1f} s"
        )
        visitors.end()
        self._localjuju.hactl(self._stage.unit_of(new_controller), "remove-machine", *map(str, machines))
        self._waits.until_healthy(self._stage.unit_of(client_controller))

    def _power_cut(self) -> None:
        self._teller.chapter("Cut the power to all three machines")
        cut_at = time.monotonic()
        self._localjuju.juju("restart-all")
        restarted_at = time.monotonic()
        resumed_at = self._waits.until_written_after(restarted_at)
        self._waits.until_active(3, are_new=False)
        self._waits.until_healthy(f"{APP}/0")
        self._findings.power_cut_s = round(resumed_at - cut_at, 2)
        self._record_pass("the cluster recovers from a power cut", f"writes resumed after {resumed_at - cut_at:.1f} s")

    def _add_ambiguous_unit(self) -> None:
        self._teller.chapter("Add a unit with two candidate addresses")
        before = set(self._stage.units())
        self._localjuju.add_unit_without_address()
        (new,) = set(self._stage.units()) - before
        self._stage.until(
            f"{new} to report that its address is ambiguous", self._waits.has_status(new, "blocked"), HOOKS_SECONDS
        )
        message = self._stage.units()[new].message
        self._check(
            "the unit blocks and shows how to fix it", "juju bind" in message and "db-cluster" in message, message
        )
        self._localjuju.supply_address(new)
        self._waits.until_active(4)
        self._record_pass("the unit recovers once its endpoint is bound", f"{new} is active")

    def _scale_to_five(self) -> None:
        self._teller.chapter("Scale up to five units")
        self._localjuju.juju("add-unit", APP)
        self._waits.until_active(5)
        self._waits.until_roles("3 voters and 2 stand-bys", {"voter": 3, "stand-by": 2})
        self._record_pass("five units form 3 voters and 2 stand-bys", describe_roles(self._stage.roles()))

    def _scale_down(self) -> None:
        self._teller.chapter("Scale down to one unit, one at a time")
        # This order also removes the leader and the unit that bootstrapped the cluster.
        for unit in sorted(self._stage.units(), key=unit_number)[:-1]:
            start_time = time.monotonic()
            remaining = len(self._stage.units()) - 1
            self._localjuju.juju("remove-unit", unit)
            self._stage.until(f"{unit} to be removed", self._waits.gone(unit), HOOKS_SECONDS)
            self._stage.until(
                f"the cluster to have {remaining} members",
                functools.partial(self._waits.members, remaining),
                RECOVER_SECONDS,
            )
            self._waits.until_written_after(time.monotonic())
            gap = history.gap_ms(self._stage.attempts(), history.Outage(start_time, time.monotonic())) or 0.0
            self._teller.say(f"{unit} left; writes paused for at most {gap:.0f} ms")
        self._waits.until_active(1, are_new=False)
        self._waits.until_roles("one voter", {"voter": 1})
        self._record_pass("scaling down leaves one voter that accepts writes", describe_roles(self._stage.roles()))

    def _lose_two_units(self) -> None:
        self._teller.chapter("Scale up to three units, then lose two together")
        self._continue_alone(*self._grow_to_three())

    def _check_history(self) -> None:
        self._teller.chapter("Check the cluster's event history")
        unit, observations = min(self._stage.units()), self._stage.events("members")
        hactl = ("exec", "--unit", unit, "--", "hactl", "history", "--limit", "1000")
        events = json.loads(self._localjuju.juju(*hactl, "--format", "json"))["events"]
        for event in events:
            if event["kind"] in ("leader", "member", "epoch"):
                self._teller.say(f"{event['time'][11:19]}  {event['text']}")
        leaders = [observation["leader"] for observation in observations if observation["leader"] is not None]
        joined = sorted({member for observation in observations for member in observation["roles"]} - {leaders[0]})
        missing = event_log.missing([event["text"] for event in events], leaders, joined)
        self._check(
            "the history records every leader, every join and the forced reconfiguration",
            not missing,
            f"missing: {'; '.join(missing)}" if missing else f"{len(events)} events",
        )

    def _until_taken_over(self, moment: float) -> machine_log.Takeover:
        """Wait until another controller sends a request to the cloud."""
        takeovers: list[machine_log.Takeover] = []

        def condition() -> tuple[bool, str]:
            if (takeover := machine_log.takeover(self._localjuju.cloud_log(), moment)) is not None:
                takeovers.append(takeover)
            return bool(takeovers), "no other controller has called the cloud yet"

        self._stage.until("another controller to take over", condition, RECOVER_SECONDS)
        return takeovers[-1]

    def _no_instance(self) -> tuple[bool, str]:
        running_count = sum(life.ended is None for life in machine_log.lives(self._localjuju.cloud_log()))
        return running_count == 0, f"{running_count} instances remain"


def _controller(asker: str) -> str:
    """Extract the controller id from a string such as "controller 2, token 1.7"."""
    return asker.split()[1].rstrip(",")
