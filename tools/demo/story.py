"""The chapters that run on any deployment. Each one changes the cluster, waits for the result, and times it.

No check depends on a timing, because a busy machine is not the cluster's fault. scripts/bench checks the speed.
"""

from __future__ import annotations

import time

from demo import history
from demo.deployment import Failed, unit_number
from demo.report import Findings
from demo.stage import Stage
from demo.telling import Check, Teller
from demo.waits import RECOVER_SECONDS, Waits, controllers_of

# Each model has this worker, on the one controller that holds the model's lease.
_SINGLE_WORKER = "undertaker"


class Story:
    """One run of the demo. `findings` keeps all results, even if a chapter fails."""

    def __init__(self, stage: Stage, teller: Teller, findings: Findings) -> None:
        self._stage = stage
        self._deployment = stage.deployment
        self._waits = Waits(stage)
        self._teller = teller
        self._findings = findings
        self._is_writing = False

    def tell(self) -> None:
        """Show each part of the design once. Raises Failed."""
        self._deploy_one_unit()
        self._connect_visitors()
        self._add_unit_without_address()
        self._scale_to_three()
        self._fail_over()
        self._teller.chapter("Destroy two controllers: the last one continues alone")
        self._continue_alone(*self._leader_and_follower())

    def grow_again(self) -> tuple[str, str]:
        """Grow from one unit to three, for `--keep`. Return the leader's unit and another one. Raises Failed."""
        self._teller.chapter("Scale back up to three units for you to explore")
        return self._grow_to_three()

    def _grow_to_three(self) -> tuple[str, str]:
        self._deployment.add_units(2)
        self._waits.until_active(3)
        return self._leader_and_follower()

    def _leader_and_follower(self) -> tuple[str, str]:
        self._waits.until_roles("three voters", {"voter": 3})
        leader = self._waits.settled_leader()
        # The role of a controller that has just returned may still change, so take the one that has run longest.
        follower = min(self._stage.units().keys() - {leader}, key=self._deployment.service_started)
        self._waits.until_healthy(follower)
        return leader, follower

    def _deploy_one_unit(self) -> None:
        self._teller.chapter("Deploy one controller unit")
        self._deployment.deploy()
        self._waits.until_active(1)
        self._resume_writer()
        self._waits.until_written_after(time.monotonic())
        self._record_pass("a single unit is active and accepts writes", "a test writer now inserts rows continuously")

    def _connect_visitors(self) -> None:
        self._teller.chapter("Connect a machine agent and an API client to this controller")
        (unit,) = self._stage.units()
        self._stage.add_agent(unit)
        self._stage.register_client(unit)
        self._stage.until("the agent to connect", self._waits.all_connected, RECOVER_SECONDS)

    def _add_unit_without_address(self) -> None:
        self._teller.chapter("Add a second unit that has no usable address yet")
        self._deployment.add_unit_without_address()
        new = max(self._stage.units(), key=unit_number)
        self._record_pass("the new controller waits for its address", self._waits.until_waiting_for_address(new))
        unit_status = self._stage.units()[new]
        if unit_status.status == "blocked":
            self._teller.say(f"{new} is blocked: {unit_status.message}")
        self._deployment.supply_address(new)

    def _scale_to_three(self) -> None:
        self._teller.chapter("Scale up to three units")
        self._deployment.add_units(3 - len(self._stage.units()))
        self._waits.until_active(3)
        self._waits.until_roles("three voters", {"voter": 3})
        reached_at = self._waits.roles_since({"voter": 3})
        started_at = max(self._deployment.service_started(unit) for unit in self._stage.units())
        elapsed = self._findings.to_three_voters_s = round(reached_at - started_at, 2)
        self._record_pass(
            "the cluster has three voters and can survive a failure",
            f"{elapsed:.1f} s after the third controller started",
        )
        self._show_hactl()

    def _fail_over(self) -> None:
        """Kill the controller that hosts each component. All started on the first one, so one kill usually suffices."""
        self._teller.chapter("Kill the database leader with kill -9")
        stage = self._stage
        components = {
            "the database elects a new leader": lambda: self._units_of(stage.leader()),
            "the machine agent reconnects": lambda: self._units_of(*controllers_of(stage.visitors.agents())),
            "the API client reconnects": lambda: self._units_of(stage.visitors.client()),
            "the single-instance worker fails over": lambda: [
                u for u in stage.units() if stage.runs_worker(u, _SINGLE_WORKER)
            ],
        }
        self._stage.until(
            "the agent and the client to learn every controller's address", self._waits.all_known, RECOVER_SECONDS
        )
        while components:
            # A hook that sees the victim's hold would stop controllerd before it is killed.
            stage.until("the charm's hooks to finish", self._waits.no_hook_runs, RECOVER_SECONDS)
            hosts = {name: self._waits.until_one_unit(name, find) for name, find in components.items()}
            victim = next(iter(hosts.values()))
            start_time = time.monotonic()
            self._deployment.kill(victim)
            for name in (name for name, unit in hosts.items() if unit == victim):
                successor = self._waits.until_one_unit(name, components.pop(name), other_than=victim)
                self._record_pass(name, f"from {victim} to {successor}, within {time.monotonic() - start_time:.1f} s")
            self._waits.until_written_after(time.monotonic())
            self._findings.failover_ms.append(self._gap_ms(start_time))
            self._deployment.revive(victim)
            self._waits.until_healthy(victim)
        stage.visitors.end()
        longest = max(self._findings.failover_ms)
        self._record_pass("writes resume and the killed controller rejoins", f"longest write outage {longest:.0f} ms")

    def _continue_alone(self, leader: str, survivor: str) -> None:
        victims = [unit for unit in self._stage.units() if unit != survivor]
        epoch = self._epoch(leader)
        self._waits.until_published_as_voter(survivor)
        self._pause_writer()
        end = self._stage.last_index(leader)
        self._stage.until(
            f"{survivor} to have every write that {leader} has",
            self._waits.reaches(survivor, end),
            RECOVER_SECONDS,
        )
        self._teller.say(f"{survivor}, a follower, has replicated the log up to index {end}; the writer is paused")
        start_time = time.monotonic()
        self._deployment.remove_by_force(victims)
        self._resume_writer()
        resumed_at = self._waits.until_written_after(start_time)
        self._findings.scale_to_one_s = round(resumed_at - start_time, 2)
        self._record_pass(
            "the survivor accepts writes", f"{resumed_at - start_time:.1f} s after the other two were removed by force"
        )
        self._waits.until_active(1, are_new=False)
        self._check(
            "the cluster starts a new epoch",
            self._epoch(survivor) == epoch + 1,
            f"from {epoch} to {self._epoch(survivor)}",
        )
        self._waits.until_roles("one voter", {"voter": 1})
        self._show_hactl()

    def count_rows(self) -> None:
        """Read all rows back, and compare them with the history. Raises Failed if they cannot be read."""
        self._teller.chapter("Verify the data")
        self._pause_writer()
        self._stage.outsider("read")
        self._stage.until(
            "the rows to be read back",
            lambda: (bool(self._stage.events("rows")), "still reading"),
            RECOVER_SECONDS,
        )
        result = self._stage.events("rows")[-1]
        if "error" in result:
            raise Failed(f"the rows could not be read back: {result['error']}")
        verdict = history.judge(self._stage.attempts(), dict(result["rows"]))
        self._findings.verdict = verdict
        self._check(
            "every acknowledged row is stored exactly once, and no rejected row is stored",
            not verdict.wrong and verdict.acknowledged > 0,
            "; ".join(f"{what}: {list(n)[:20]}" for what, n in verdict.wrong.items())
            or f"{verdict.acknowledged} acknowledged, {verdict.refused} rejected,"
            f" {verdict.indefinite} with unknown outcome",
        )

    # Helpers for the chapters

    def _check(self, name: str, ok: bool, detail: str) -> None:
        check = Check(name, ok, detail)
        self._findings.checks.append(check)
        self._teller.check(check)

    def _record_pass(self, name: str, detail: str) -> None:
        """Record a check that a wait has already confirmed."""
        self._check(name, True, detail)

    def _units_of(self, *controller_ids: str | None) -> list[str]:
        return [self._stage.unit_of(controller_id) for controller_id in controller_ids if controller_id]

    def _gap_ms(self, killed_at: float) -> float:
        gap = history.gap_ms(self._stage.attempts(), history.Outage(killed_at, time.monotonic()))
        if gap is None:
            raise Failed("no row was acknowledged after the kill")
        return gap

    def _pause_writer(self) -> None:
        """Let the writer finish its current row, and then pause."""
        if not self._is_writing:
            return
        self._is_writing = False
        pause_count = len(self._stage.events("resting"))
        self._stage.outsider("rest")
        self._stage.until(
            "the writer to finish its current row",
            lambda: (len(self._stage.events("resting")) > pause_count, "still writing"),
            RECOVER_SECONDS,
        )

    def _resume_writer(self) -> None:
        self._stage.outsider("write")
        self._is_writing = True

    def _epoch(self, unit: str) -> int:
        """Return the number of the unit's epoch. Raises Failed if the unit is in no cluster."""
        status = self._stage.hactl(unit)
        if status is None or status.cluster is None:
            raise Failed(f"{unit} is not in a cluster: {status.reason if status else 'controllerd is not responding'}")
        return status.cluster.epoch.number

    def _show_hactl(self) -> None:
        unit = min(self._stage.units(), key=unit_number)
        self._waits.until_healthy(unit)  # `hactl status` fails on a cluster that is not healthy.
        for line in self._deployment.hactl(unit, "status").splitlines():
            self._teller.say(line)
