"""Tests lease failover on real controllers in separate network namespaces, under partitions and other faults.

Run it in an isolated network: `unshare --net python lease_cuts.py FOLDER PLAN`. The controllers use TLS. Each fault in
the plan hits the current holder of the `act` lease, and lasts until another holder acts and writes:

| fault | effect |
|---|---|
| both, out, in | DROP rules cut its host off from all others: in both directions, outgoing only, or incoming only |
| pause, kill | SIGSTOP for longer than the lease, then SIGCONT; SIGKILL, then a restart |
| leader | the database leader is killed while all managers are claiming leases |
| restart | all controllers are killed and restarted |
| remove | its unit is forcibly and permanently removed |

The records are checked afterwards. Tokens must never decrease, either across each lease's acts in time order or across
the fenced writes in commit order.

The failover time is measured from the row's last change, as seen by a bystander that polls the row from outside every
cut (bystander.py).
"""

from __future__ import annotations

import asyncio
import json
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[3]
PATHS = [ROOT / "tools", ROOT / "src", ROOT / "lib", ROOT / "tests" / "support"]
sys.path[:0] = [str(path) for path in PATHS]

from clusters.bystander import Bystander  # noqa: E402
from clusters.cut_cluster import CutCluster  # noqa: E402
from controller.leases import Token  # noqa: E402
from controller.leases import timing as timings  # noqa: E402
from dbaccessor.client.aio.database import Database, allow_unlisted  # noqa: E402
from dbaccessor.client.connectors import OutsideConnector  # noqa: E402
from programs.acting_controllerd import ACT, DATABASE  # noqa: E402
from programs.lease_holder import Act, judge  # noqa: E402

TIMING = timings.for_latency()
# Allows for messages that were in flight at the time of the cut, and for polling.
SOON_SECONDS = 0.3
SLACK_SECONDS = 30.0
ROLES_SECONDS = 60.0
OUTCOMES = {"claimed", "extended", "revoked", "waited", "denied"}


class HolderRecords:
    """The records of all controllers, read incrementally."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._read: dict[Path, int] = {}
        self.of: dict[str, list[Act]] = {}
        self.done: list[tuple[float, str]] = []

    def read_on(self) -> None:
        for path in self._folder.glob("done-*.jsonl"):
            with path.open("rb") as file:
                file.seek(self._read.get(path, 0))
                lines = file.read().rpartition(b"\n")[0]
            self._read[path] = self._read.get(path, 0) + (len(lines) + 1 if lines else 0)
            for line in lines.splitlines():
                told = json.loads(line)
                if "what" in told:
                    self.done.append((told["at"], told["what"]))
                else:
                    act = Act(told["at"], told["holder"], Token(*told["token"]))
                    self.of.setdefault(told["key"], []).append(act)

    def latest(self) -> Act | None:
        """Return the latest act under the `act` lease."""
        self.read_on()
        return max(self.of.get(ACT.name, []), key=lambda act: act.at, default=None)

    def counted(self, since: float = 0.0, until: float = float("inf")) -> Counter[str]:
        self.read_on()
        return Counter(what for at, what in self.done if since <= at <= until)

    def judge(self) -> None:
        self.read_on()
        for acts in self.of.values():
            judge(sorted(acts, key=lambda act: act.at))


def wait(fact: Any, what: str, seconds: float) -> Any:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if found := fact():
            return found
        time.sleep(0.02)
    raise AssertionError(f"not within {seconds:g} s: {what}")


class Story:
    """Injects a sequence of faults into the current lease holder, and checks the outcome of each."""

    def __init__(self, cluster: CutCluster, acts: HolderRecords, bystander: Bystander, plan: dict[str, Any]) -> None:
        self._cluster = cluster
        self._acts = acts
        self._bystander = bystander
        self.numbers = list(range(plan["controllers"]))
        self._seconds: float = plan["seconds"]
        self._busy = plan["keys"] > 0

    def play(self, fault: str) -> None:
        first = self._acts.latest()
        assert first is not None
        holder = int(first.holder)
        match fault:
            case "both" | "out" | "in":
                self._another_acts(fault, first, lambda: self._cluster.cut(holder, fault))
                self._cluster.heal()
            case "pause":
                self._another_acts(fault, first, lambda: self._cluster.freeze(holder))
                self._cluster.signal(holder, signal.SIGCONT)
            case "kill":
                self._another_acts(fault, first, lambda: self._cluster.kill(holder))
                self._cluster.start(holder)
            case "leader":
                self._leader_dies(first)
            case "restart":
                self._all_start_anew(first)
            case "remove":
                self._another_acts(fault, first, lambda: self._remove(holder))
            case _:
                raise ValueError(fault)
        self._all_is_well()

    def _another_acts(self, fault: str, first: Act, begin: Callable[[], object]) -> None:
        cluster, bystander, seconds = self._cluster, self._bystander, self._seconds
        leads = cluster.leader(int(first.holder)) == int(first.holder)
        began = time.monotonic()
        begin()
        other = self._first_act_by_another(first)
        waited = bystander.longest_wait(began, other.at)
        change = bystander.last_change_by(first.holder, other.at)
        # This also includes anything that a paused holder did before it checked the clock again.
        last = max(act.at for act in self._acts.of[ACT.name] if act.token == first.token)
        print(
            f"{seconds:g} s, {fault}{', it leads' if leads else ''}: it acted for {last - began:.2f} s, its last"
            f" renewal was seen after {change - began:.2f} s, another acted after {other.at - began:.2f} s; a bystander"
            f" waited {waited:.2f} s"
        )
        assert last < other.at
        # A leader that is cut off in one direction still serves the bystander, whose wait then omits the election. The
        # other controllers may not see the last renewal until they have found the next leader.
        seen_at = max(change, began + TIMING.silence_seconds) if leads and fault in ("out", "in") else change
        assert other.at <= seen_at + seconds + 1 + waited
        # A holder that only loses responses renews once more. Entries that a leader had sent are committed by its
        # successor.
        more = (TIMING.renew_seconds(seconds) if fault == "in" else 0.0) + (TIMING.silence_seconds if leads else 0.0)
        assert change <= began + more + SOON_SECONDS + waited
        # Once the fault ends, a busy machine may lose a short lease to its former holder before the first write.
        wait(lambda: self._acts.counted(other.at)["written"], "the new holder writes through its fence", SLACK_SECONDS)
        # Callers' leases last up to four seconds, and the holder may have held all of them.
        granted = lambda: self._acts.counted(began)["claimed"]  # noqa: E731
        wait(lambda: granted() or not self._busy, "others are granted leases meanwhile", 4 + SLACK_SECONDS)

    def _leader_dies(self, first: Act) -> None:
        """Kill the leader while all managers are claiming. The holder is either another controller or dies with it."""
        leader = self._cluster.leader(int(first.holder))
        assert leader is not None
        if leader == int(first.holder):
            self._another_acts("leader", first, lambda: self._cluster.kill(leader))
        else:
            killed = time.monotonic()
            self._cluster.kill(leader)
            granted = lambda: self._acts.counted(killed)["claimed"]  # noqa: E731
            wait(lambda: granted() or not self._busy, "leases are granted by the next leader", 4 + SLACK_SECONDS)
            wait(lambda: self._acts_since(killed + self._seconds), "acts go on", self._seconds + SLACK_SECONDS)
            latest = self._acts.latest()
            assert latest is not None and latest.token == first.token, "a leader's death must cost no holder its lease"
        self._cluster.start(leader)

    def _all_start_anew(self, first: Act) -> None:
        self._cluster.kill(*self.numbers)
        self._cluster.start(*self.numbers)
        began = time.monotonic()
        self._cluster.wait(lambda: self._cluster.serving(*self.numbers), "all serve", 40)
        serving = time.monotonic()
        other = self._first_act_by_another(first)
        waited = self._bystander.longest_wait(serving, max(serving, other.at))
        served, acted = serving - began, other.at - began
        print(f"{self._seconds:g} s, restart: they served after {served:.2f} s, one acted after {acted:.2f} s")
        assert other.at <= serving + self._seconds + 1 + waited

    def _remove(self, holder: int) -> None:
        self._cluster.kill(holder)
        self.numbers.remove(holder)
        self._cluster.configure(self.numbers, departed=[str(holder)])

    def _first_act_by_another(self, first: Act) -> Act:
        def another() -> Act | None:
            found = self._acts.latest()
            return found if found is not None and found.token > first.token else None

        other: Act = wait(another, f"somebody else than {first.holder} acts", self._seconds + 30)
        return min((act for act in self._acts.of[ACT.name] if act.token == other.token), key=lambda act: act.at)

    def _acts_since(self, moment: float) -> bool:
        latest = self._acts.latest()
        return latest is not None and latest.at > moment

    def _all_is_well(self) -> None:
        """Wait until the cluster has fully recovered, ready for the next fault."""
        count = len(self.numbers)
        target = (min(3, count), max(0, count - 3), 0)
        there = lambda n: self._cluster.serving(n) and self._cluster.role_counts(n) == target  # noqa: E731
        self._cluster.wait(lambda: all(map(there, self.numbers)), f"all serve, with roles {target}", ROLES_SECONDS)
        # A controller that was cut off reports recovery before all its connections are back, which takes up to a
        # second.
        self._cluster.settled(count, self.numbers)
        now = time.monotonic()
        wait(lambda: self._acts_since(now + 0.5), "acts go on", self._seconds + SLACK_SECONDS)
        # A holder that is only seconds old may have been cut off before it found the new leader and created its tables.
        written = lambda: self._acts.counted(now)["written"]  # noqa: E731
        wait(written, "who acts writes through its fence as well", SLACK_SECONDS)


async def written(connector: OutsideConnector) -> list[Act]:
    """Return the fenced writes in commit order."""
    database = Database(connector, DATABASE, gate=allow_unlisted)
    rows = (await database.read("SELECT id, epoch, count, holder FROM act ORDER BY id", deadline_seconds=30)).rows
    database.close()
    return [Act(float(str(i)), str(h), Token(int(e), int(c))) for i, e, c, h in rows]


def main(folder: Path, plan: dict[str, Any]) -> None:
    """Run the plan.

    It specifies the number of `controllers`, how many of them are `managers`, the lease duration in `seconds`, the
    number of `keys` that callers compete for, and the sequence of `faults`. One manager's wall clock is an hour ahead,
    and another's is an hour behind.
    """
    count = plan["controllers"]
    inside = {
        "managers": [str(n) for n in range(plan["managers"])],
        "seconds": plan["seconds"],
        "keys": plan["keys"],
        "wall": {"0": 3600.0, "1": -3600.0},
    }
    with CutCluster(folder) as cluster:
        cluster.program = ["-m", "programs.acting_controllerd", str(folder), json.dumps(inside)]
        cluster.paths = PATHS
        cluster.form(count)
        acts = HolderRecords(folder)
        wait(acts.latest, "somebody acts", 30)
        # With TLS, a connector presents its first controller's certificate, and low-numbered controllers act first.
        with Bystander(cluster.connector(*reversed(range(count))), ACT) as bystander:
            wait(lambda: bystander.sees_it, "the bystander sees the lease", 60)
            story = Story(cluster, acts, bystander, plan)
            for fault in plan["faults"]:
                story.play(fault)
        # The callers act at random, so a short plan may end before they have seen every outcome.
        wait(lambda: not plan["keys"] or acts.counted().keys() >= OUTCOMES, f"all of {OUTCOMES}", SLACK_SECONDS)
        (folder / "enough").touch()
        acts.judge()
        through = asyncio.run(written(cluster.connector(*reversed(story.numbers))))
        judge(through)
        assert len({act.holder for act in through}) > 1
        print(f"{sum(map(len, acts.of.values()))} acts, {len(through)} through the fence; {dict(acts.counted())}")
        print("told")


if __name__ == "__main__":
    main(Path(sys.argv[1]), json.loads(sys.argv[2]))
