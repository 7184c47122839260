"""The stage for operator mistakes: members without a charm, whose start scripts specify their data directories."""

from __future__ import annotations

import contextlib
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from dbaccessor import authority
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.state.store import Store
from demo import history
from fault_run.clients import WITH_DBAPI, Clients
from fault_run.in_process_cluster import MixedModeCluster
from system import preloaded

Disturbance = Callable[[random.Random, str], contextlib.AbstractContextManager[None]]

_BLOCK, _OTHER_BLOCK = 52, 53


class MixedModeStage:
    """Members with an even id run in the standalone mode, and the others in-process. A context manager."""

    def __init__(self, root: Path, clients: Clients, folder: Path, *, tls: bool) -> None:
        self._clients = clients
        self._folder = folder
        self._certificates, secret = "", None
        if tls:
            authority.found(root / "authority")
            authority.sign_client(root / "authority", root / "client")
            self._certificates, secret = str(root / "client"), root / "authority" / authority.FILE_NAME
        self.cluster = MixedModeCluster(root, _BLOCK, secret)
        self._scratch = root / "scratch"
        self._paused: set[str] = set()
        self._next_id = 0

    def __enter__(self) -> MixedModeStage:
        return self

    def __exit__(self, *why: object) -> None:
        self.cluster.__exit__(*why)

    def form(self, count: int) -> None:
        self.cluster.start(*self._list_new(count))
        self.mend()

    def start_clients(self) -> None:
        """Start the clients, and wait until each kind has had a response."""
        self._clients.start(self.cluster.addresses(), WITH_DBAPI, certificates=self._certificates)
        self._clients.until_asking()

    def read_everything(self) -> None:
        self._clients.read_everything(self.cluster.addresses(), certificates=self._certificates)

    def mend(self) -> float:
        """Wait until the cluster has recovered, and delete data that is no longer used. Return the elapsed seconds."""
        seconds = self.cluster.wait(self.cluster.is_whole, "the cluster is whole")
        for unused in (self._scratch, *self.cluster.root.glob("*/aside/*")):
            shutil.rmtree(unused, ignore_errors=True)
        self._scratch.mkdir()
        return seconds

    def controllers(self) -> list[str]:
        return list(self.cluster.machines)

    def leader(self) -> str | None:
        asked = (member for member in self.cluster.machines if member not in self._paused)
        return next(filter(None, (self.cluster.section(member).get("leader") for member in asked)), None)

    def tell(self, event: str, **facts: object) -> None:
        with (self._folder / "faults.jsonl").open("ab") as out:
            out.write(history.line(event, **facts))

    def faults(self) -> dict[str, Disturbance]:
        return {
            "kill": lambda _, victim: self._down(victim),
            "pause": self._pause,
            "restart": self._restart,
            "power cut": lambda *_: self._down(*self.cluster.machines),
        }

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        return {}

    def operations(self) -> dict[str, Disturbance]:
        return {
            "new members": self._new_members,
            "empty mount": self._empty_mount,
            "empty mounts beside a stale member": self._empty_mounts,
            "old copy": self._old_copy,
            "other cluster": lambda rng, victim: self._other_cluster(rng, victim, has_higher_epoch=False),
            "other cluster with a higher epoch": lambda rng, v: self._other_cluster(rng, v, has_higher_epoch=True),
            "wrong list": self._wrong_list,
            "list with only itself": self._only_itself,
            "restore elsewhere": self._restore_elsewhere,
        }

    # Faults

    @contextlib.contextmanager
    def _down(self, *members: str) -> Iterator[None]:
        """Kill these members, and start them after the block."""
        self.cluster.kill(*members)
        self._paused -= set(members)
        yield
        self.cluster.start(*members)

    @contextlib.contextmanager
    def _pause(self, rng: random.Random, victim: str) -> Iterator[None]:
        self.cluster.signal(victim, signal.SIGSTOP)
        self._paused.add(victim)
        yield
        self.cluster.signal(victim, signal.SIGCONT)
        self._paused.discard(victim)

    def _restart(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        self.cluster.stop(victim)
        return self._down(victim)

    # Membership changes

    @contextlib.contextmanager
    def _new_members(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Add one or two members, and then remove as many. The leader changes during both."""
        cluster, count = self.cluster, rng.randint(1, 2)
        with self._changing_leaders(rng):
            new = self._list_new(count)
            cluster.publish(*cluster.listed)
            cluster.start(*new)
            self._introduce()
        yield
        self.mend()
        voters = [m["controller-id"] for m in cluster.section(victim)["members"] if m["role"] == "voter"]
        leavers = rng.sample(rng.choice((sorted(voters), sorted(voters), cluster.listed)), count)
        asking = [member for member in leavers if cluster.machines[member].uses_accessor]
        with self._changing_leaders(rng):
            for member in asking:
                cluster.machines[member].leaves = True
            cluster.publish(*asking)
            self._mark_departed([member for member in leavers if member not in asking])
        cluster.wait(lambda: all(map(self._has_left, asking)), f"members {asking} leave")
        self._mark_departed(asking)
        self._switch_off(leavers)

    @contextlib.contextmanager
    def _changing_leaders(self, rng: random.Random) -> Iterator[None]:
        """Depose the leader just before or after the block, and then each successor as soon as it is elected."""
        with contextlib.ExitStack() as fault:
            if rng.random() < 0.5:
                self._depose(rng, fault)
                time.sleep(rng.uniform(0.0, 1.0))
            yield
            for _ in range(rng.randint(1, 3)):
                time.sleep(rng.uniform(0.0, 0.8))
                self._depose(rng, fault)
            time.sleep(rng.uniform(0.5, 2.0))

    def _depose(self, rng: random.Random, fault: contextlib.ExitStack) -> None:
        """Wait briefly for a running leader, end the previous `fault`, and start a new one on that leader."""
        until = time.monotonic() + 3
        while (leader := self.leader()) is None or leader in self._paused or not self.cluster.runs(leader):
            if time.monotonic() > until:
                fault.close()
                return
            time.sleep(0.02)
        name = rng.choice(("kill", "pause", "restart"))
        earlier = fault.pop_all()
        self.tell("fault", name=name, victim=leader, at=time.monotonic())
        fault.callback(lambda: self.tell("over", name=name, victim=leader, at=time.monotonic()))
        with earlier:
            fault.enter_context(self.faults()[name](rng, leader))

    def _list_new(self, count: int) -> list[str]:
        new = [str(self._next_id + n) for n in range(count)]
        self._next_id += count
        self.cluster.add(new, uses_accessor=lambda member: int(member) % 2 == 1)
        return new

    def _has_left(self, member: str) -> bool:
        identity = Store(self.cluster.machines[member].directory).identity()
        return identity is not None and identity.state == "left"

    def _mark_departed(self, members: list[str]) -> None:
        """Tell the other members that these have departed. The departed ones keep running with their old lists."""
        cluster = self.cluster
        for member in members:
            machine = cluster.machines[member]
            machine.members, machine.departed = machine.members or cluster.addresses(), list(cluster.departed)
        cluster.listed = [member for member in cluster.listed if member not in members]
        cluster.departed += members
        cluster.publish(*cluster.listed)

    def _switch_off(self, members: list[str]) -> None:
        """Delete the machines of departed members, once the cluster is healthy without them."""
        self.mend()
        self.cluster.kill(*members)
        for member in members:
            shutil.rmtree(self.cluster.machines.pop(member).directory, ignore_errors=True)
            shutil.rmtree(self._copy_of(member), ignore_errors=True)
        self._introduce()

    def _introduce(self) -> None:
        self._clients.introduce(self.cluster.addresses(), certificates=self._certificates)

    # Mistakes

    @contextlib.contextmanager
    def _mounted(self, directories: dict[str, Path]) -> Iterator[None]:
        """Restart these members on other directories, and on their original ones after the block."""
        machines = self.cluster.machines
        own = {member: machines[member].directory for member in directories}
        with self._down(*directories):
            for member, directory in directories.items():
                machines[member].directory = directory
        yield
        with self._down(*directories):
            for member, directory in own.items():
                machines[member].directory = directory

    def _empty_mount(self, rng: random.Random, victim: str) -> contextlib.AbstractContextManager[None]:
        return self._mounted({victim: self._scratch / f"mount-point-{victim}"})

    @contextlib.contextmanager
    def _empty_mounts(self, rng: random.Random, victim: str) -> Iterator[None]:
        """The victim misses some writes. Then the power fails, and only the victim has its disk at the next start."""
        cluster = self.cluster
        others = [member for member in cluster.listed if member != victim]

        def end(member: str) -> int:
            return (
                disk_log.last_entry_on_disk(cluster.machines[member].directory / "dqlite") or disk_log.NO_ENTRY
            ).index

        cluster.kill(victim)
        cluster.wait(lambda: max(map(end, others)) > end(victim) + 20, f"the others write without member {victim}")
        with self._mounted({member: self._scratch / f"mount-point-{member}" for member in others}):
            cluster.start(victim)
            yield

    @contextlib.contextmanager
    def _old_copy(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Start the victim on a copy of its directory: from its previous turn, or else from a moment ago."""
        if not self._copy_of(victim).exists():
            self._copy(victim)
            self.mend()
        old = self._copy_of(victim).rename(self._scratch / f"old-copy-{victim}")
        self._copy(victim)
        with self._mounted({victim: old}):
            yield

    def _copy(self, member: str) -> None:
        with self._down(member):
            directory = self.cluster.machines[member].directory
            shutil.copytree(directory, self._copy_of(member), ignore=shutil.ignore_patterns("*.socket"))

    def _copy_of(self, member: str) -> Path:
        return self.cluster.root / f"copy-{member}"

    @contextlib.contextmanager
    def _other_cluster(self, rng: random.Random, victim: str, *, has_higher_epoch: bool) -> Iterator[None]:
        """Start the victim on its counterpart's directory from another cluster with the same name and secret."""
        wanted = self.cluster.section(victim)["epoch"]["number"] + 1 if has_higher_epoch else 1
        companions = rng.sample([member for member in self.cluster.listed if member != victim], rng.choice((0, 2)))
        with self._elsewhere([victim, *companions]) as other:
            directory, backup = other.machines[victim].directory, self._scratch / "other.tar"
            for _ in range(wanted - 1):  # Each restore starts a new epoch.
                other.start(*other.listed)
                other.wait(other.is_whole, "the other cluster is whole")
                _succeed("backup", directory, backup)
                other.kill(*other.listed)
                _succeed("restore", directory, backup, "--put-aside", "--force")
            other.start(*other.listed)
            other.wait(other.is_whole, "the other cluster is whole")
            assert other.section(victim)["epoch"]["number"] >= wanted
        with self._mounted({victim: directory}):
            yield

    def _elsewhere(self, members: list[str]) -> MixedModeCluster:
        other = MixedModeCluster(self._scratch / "elsewhere", _OTHER_BLOCK, self.cluster.secret)
        other.crashes = self.cluster.crashes
        other.add(members)
        return other

    @contextlib.contextmanager
    def _wrong_list(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Restart the victim with a list that differs from the others' in one way."""
        cluster, machine = self.cluster, self.cluster.machines[victim]
        members, extra = cluster.addresses(), []
        one, other = rng.sample([member for member in cluster.listed if member != victim], 2)
        way = rng.choice(("omits", "calls departed", "swaps", "adds"))
        self.tell("list", victim=victim, way=way, members=[one, other], at=time.monotonic())
        if way == "swaps":
            members[one], members[other] = members[other], members[one]
        elif way == "adds":
            extra = self._list_new(1)
            members = cluster.machines[extra[0]].members = cluster.addresses()
            self._introduce()
            cluster.listed.remove(extra[0])
        else:
            del members[one]
        with self._down(victim, *extra):
            machine.members, machine.departed = members, [*cluster.departed, *[one] * (way == "calls departed")]
        yield
        with self._down(victim):
            machine.members = machine.departed = None
            self._mark_departed(extra)
        self._switch_off(extra)

    @contextlib.contextmanager
    def _only_itself(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Start the victim with no data and no other members listed, so that it might bootstrap a cluster."""
        machine = self.cluster.machines[victim]
        machine.members = {victim: self.cluster.address(victim)}
        with self._empty_mount(rng, victim):
            yield
            machine.members = None

    @contextlib.contextmanager
    def _restore_elsewhere(self, rng: random.Random, victim: str) -> Iterator[None]:
        """Restore a backup on a spare machine, first without `--new-cluster`. The copy may get the original's list."""
        cluster, backup = self.cluster, self._scratch / "backup.tar"
        epoch = cluster.section(victim)["epoch"]
        _succeed("backup", cluster.machines[victim].directory, backup)
        with self._elsewhere([victim]) as spare:
            restore = "restore", spare.machines[victim].directory, backup, "--member", victim
            refused = _run(*restore)
            assert refused.returncode and "--new-cluster" in refused.stderr, f"the restore was not refused: {refused}"
            _succeed(*restore, "--new-cluster")
            spare.start(victim)
            spare.wait(spare.is_whole, "the copy serves")
            if rng.random() < 0.5:
                spare.kill(victim)
                spare.machines[victim].members = cluster.addresses() | spare.addresses()
                spare.start(victim)
            yield
            self.cluster.wait(cluster.is_whole, "the original is whole beside its copy")
        assert [cluster.section(member)["epoch"] for member in cluster.listed] == [epoch] * len(cluster.listed)


def _run(*words: object) -> subprocess.CompletedProcess[str]:
    return preloaded.Run("dbaccessor", list(map(str, words)), preloaded.environment()).end(120)


def _succeed(*words: object) -> None:
    done = _run(*words)
    assert done.returncode == 0, done
