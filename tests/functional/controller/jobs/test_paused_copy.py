"""A copy that was restored with --new-cluster does nothing to the outside world until it is resumed."""

import shutil

import pytest

from controller.domain import paused_copy


@pytest.mark.timeout(300)
def test_a_copy_runs_no_job_until_it_is_resumed(cluster):
    outbox = cluster.root / "outbox"
    outbox.touch()
    outbox.chmod(0o666)
    program = f"""
        @job(every=1)
        def invoices(run):
            with open({str(outbox)!r}, "a") as outbox:
                print("sent", file=outbox)

        @job(every=1)
        def reminders(run):
            pass
    """
    cluster.ready(1).install("billing", "1", program)
    cluster.ask("pause-job", "reminders")
    cluster.wait(outbox.read_text, "the original runs the job", 60)
    cluster.ask("backup", cluster.root / "night.tar")
    cluster.terminate(0)
    outbox.write_text("")
    shutil.rmtree(cluster.state_dir(0))
    cluster.configure([0], **{"cluster-uuid": "staging"})

    restored = cluster.hactl("restore", cluster.root / "night.tar", "--new-cluster")
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "the copy serves")
    cluster.wait(lambda: paused_copy.REASON in cluster.job("invoices").get("reason", ""), "the job waits", 60)
    cluster.wait(lambda: paused_copy.REASON in cluster.hactl("status").stdout, "the status says why", 30)

    assert "paused-copy=" in restored.stdout
    assert paused_copy.REASON in cluster.hactl("run-job", "invoices").stderr
    assert not outbox.read_text()
    assert "only unset" in cluster.hactl("controller-config", "paused-copy=false").stderr

    cluster.ask("controller-config", "paused-copy=")

    cluster.wait(outbox.read_text, "the copy runs the job", 60)
    assert cluster.job("reminders")["state"] == "paused"
