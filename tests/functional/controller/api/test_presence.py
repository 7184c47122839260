"""Real agents and controllers: presence in `hactl machines` and in the metrics, and the spread after an outage."""

from __future__ import annotations

import contextlib
import signal
import uuid
from pathlib import Path
from typing import Any

import pytest

from clusters import hactl
from clusters.agentd_process import Agentd
from clusters.loopback import Cluster


def ask(cluster: Cluster, target: str, **document: Any) -> dict[str, Any]:
    """Return controller 0's response, retrying during an election."""
    answers = []

    def is_answered() -> bool:
        answers.append(cluster.request(0, "POST", target, 20, document))
        return answers[-1][0] == 200

    cluster.wait(is_answered, f"an answer to {target}")
    return answers[-1][1]


def shown(cluster: Cluster, field: str = "agent") -> list[str]:
    return [machine[field] for machine in ask(cluster, "/machines")["machines"]]


def enrol(cluster: Cluster, count: int) -> list[Path]:
    ask(cluster, "/machines/add", uuids=[str(uuid.uuid4()) for _ in range(count)], manual=True)
    paths = [cluster.root / f"agent-{n}" / "agent.conf" for n in range(count)]
    for n, path in enumerate(paths):
        path.parent.mkdir()
        path.write_text(ask(cluster, "/machines/enrol", number=n)["agent-conf"])
    return paths


@pytest.mark.long
@pytest.mark.timeout(400)
def test_only_dead_agents_are_lost_in_an_outage_and_the_others_spread_again(tmp_path: Path):
    with Cluster(tmp_path, 87, tls=True) as cluster, contextlib.ExitStack() as stack:
        cluster.metrics_port = 17667
        cluster.form(3)
        agents = [stack.enter_context(Agentd(path)) for path in enrol(cluster, 8)[:7]]
        cluster.wait(lambda: shown(cluster) == ["connected"] * 7 + ["not-seen"], "the agents connect")

        def absent() -> list[str]:
            found = shown(cluster)
            assert found[:5] == ["connected"] * 5, "a false alarm"
            return found[5:]

        frozen = int(agents[5].controller() or 0) or 1
        cluster.freeze(frozen)
        agents[5].process.kill()
        agents[6].process.send_signal(signal.SIGSTOP)
        cluster.wait(lambda: absent() == ["lost", "lost", "not-seen"], "the dead and the frozen agent are lost", 120)
        metric = 'ha_controller_agents{model="controller",state="lost"} 2.0'
        cluster.wait(lambda: any(metric in cluster.metrics(n) for n in {0, 1, 2} - {frozen}), "the metric")
        row = hactl.run(cluster.state_dir(0), "machines").stdout.splitlines()[6]
        assert row.split()[1] == "started"
        assert "no controller reports its agent" in row

        cluster.signal(frozen, signal.SIGCONT)
        cluster.wait(lambda: absent() and {a.controller() for a in agents[:5]} == {"0", "1", "2"}, "the spread", 120)
        cluster.wait(
            lambda: shown(cluster, "agent-controller")[:5] == [agent.controller() for agent in agents[:5]],
            "the list names each agent's controller",
        )


@pytest.mark.long
def test_the_status_names_a_lost_agent(tmp_path: Path):
    with Cluster(tmp_path, 87, tls=True) as cluster:
        cluster.constants = {"controller.domain.machines.agent_census._RECONNECT_SECONDS": 0}
        cluster.form(1)
        with Agentd(enrol(cluster, 1)[0]) as agent:
            cluster.wait(lambda: shown(cluster) == ["connected"], "the agent connects")

            agent.process.kill()

            cluster.wait(lambda: "1 agent" in cluster.status(0)["headline"]["controller"]["text"], "the unit's status")
        status = hactl.run(cluster.state_dir(0), "status")
        assert "hactl machines --model controller" in status.stdout
        assert status.returncode == 0
