"""Members that return from an old epoch acknowledge no writes, even if they form that epoch's majority."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from dbaccessor.modes import Mode
from fault_run.writer import Writer

_LATEST_SECONDS = 1.0
_WATCH_SECONDS = 2.5


def resumed(cluster: Cluster, away: list[int]) -> Callable[[], None]:
    """The others are stopped for as long as the survivor needs, and then go on where they were."""
    for n in away:
        cluster.signal(n, signal.SIGSTOP)

    def back() -> None:
        for n in away:
            cluster.signal(n, signal.SIGCONT)

    return back


def rebooted(cluster: Cluster, away: list[int]) -> Callable[[], None]:
    """The others lose their power, and boot with the configuration they had, while the survivor is out of reach."""
    cluster.kill(*away)

    def back() -> None:
        cluster.freeze(0)
        cluster.reboot(*away)
        for n in away:
            cluster.wait(
                lambda n=n: cluster.status(n).get("reason", "").endswith("or for a response from controller 0"),
                "it has an answer of the other one, and waits for the survivor",
            )
        cluster.signal(0, signal.SIGCONT)

    return back


@pytest.mark.parametrize("lost", [resumed, rebooted])
def test_returning_members_acknowledge_nothing_and_keep_their_data_aside(tmp_path: Path, lost):
    with Cluster(tmp_path, block=62, mode=Mode.CHARM) as cluster:
        cluster.form(3)
        away = [1, 2]

        def others_lead() -> bool:
            if cluster.leader(0) == 0:
                cluster.request(0, "POST", "/switchover", 20)
            return cluster.leader(1) in away

        cluster.wait(others_lead, "one of those leads who will be left behind, and clients know them")
        client = Writer(cluster, away, pause_seconds=0.01)
        with client.writing():
            cluster.wait(client.acknowledged, "they acknowledge as long as they may")
            back = lost(cluster, away)
            cluster.configure([0], departed=["1", "2"])
            cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "0 goes on alone")
            until_lost = len(client.acknowledged())
            back()
            returned = time.monotonic()
            while time.monotonic() < returned + _WATCH_SECONDS:
                time.sleep(0.1)  # They have every chance to do the wrong thing.

        late = [a.done - returned for a in client.acknowledged(returned + _LATEST_SECONDS)]
        assert late == [], f"seconds between meeting a newer epoch and acknowledging a write: {late}"
        if lost is rebooted:
            assert len(client.acknowledged()) == until_lost, "a rebooted node asks before it starts"
        for n in away:
            cluster.wait(lambda n=n: list((cluster.state_dir(n) / "aside").glob("dqlite-*")), f"{n}'s data is aside")
            assert "superseded by epoch 2" in (cluster.root / f"{n}.log").read_text()
        assert cluster.roles(0) == {0: "voter"}, "the returning members must stay out, as configured"
