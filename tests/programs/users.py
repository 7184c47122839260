"""Runs one third-party program as documented, changing only its database setting and adding no failover code.

Arguments: the program, and a client's arguments as JSON. It prints a line after each step, until stdin ends. Then it
checks that the database has each step exactly once. A warning in a log counts as an error.

The file `moves.log` gets a line for each transaction that the replica leaves to the leader.
"""

import contextlib
import datetime
import json
import logging
import os
import select
import subprocess
import sys
import time
import urllib.parse
from pathlib import Path

import dbaccessor


def url(client):
    options = {name: value for name, value in client.items() if name != "database"}
    return f"sqlite+dbaccessor:///{client['database']}?{urllib.parse.urlencode(options)}"


def steps():
    number = 0
    while not select.select([sys.stdin], [], [], 0.02)[0]:
        yield number
        print(number := number + 1, flush=True)


def wagtail(client):
    subprocess.run([Path(sys.executable).with_name("wagtail"), "start", "site1", "."], check=True, stdout=sys.stderr)
    database = {"ENGINE": "dbaccessor.frameworks.django.sqlite3", "NAME": client["database"], "OPTIONS": client}
    with Path("site1/settings/dev.py").open("a") as settings:
        print(f"DATABASES = { ({'default': database})!r}", file=settings)
    os.environ["DJANGO_SETTINGS_MODULE"] = "site1.settings.dev"
    sys.path.insert(0, ".")
    import django
    from django.core.management import call_command

    django.setup()
    call_command("migrate", verbosity=0)
    from django.contrib.auth.models import User
    from django.test import Client
    from home.models import HomePage

    home, browser, titles = HomePage.objects.get(), Client(), []
    browser.force_login(User.objects.create_superuser("editor"))
    for n in steps():
        form = {"title": f"Page number{n}", "slug": f"page-{n}", "action-publish": "1"}
        assert browser.post(f"/admin/pages/add/home/homepage/{home.pk}/", form).status_code == 302
        assert browser.get(f"/page-{n}/").status_code == 200
        titles.append(form["title"])
    home.refresh_from_db()
    assert [page.title for page in home.get_children().live()] == titles and home.numchild == len(titles)
    assert [page.title for page in HomePage.objects.search("number0")] == titles[:1]


_ran = []


def note(n):
    _ran.append(n)


def apscheduler(client):
    from apscheduler.schedulers.background import BackgroundScheduler

    scheduler = BackgroundScheduler(jobstores={"default": {"type": "sqlalchemy", "url": url(client)}}, timezone="UTC")
    scheduler.start()
    expected = []
    for n in steps():
        scheduler.add_job(
            note, args=[n], id=str(n), next_run_time=datetime.datetime.now(datetime.UTC), misfire_grace_time=None
        )
        expected.append(n)
        deadline = time.monotonic() + 60
        while n not in _ran or scheduler.get_jobs():
            assert time.monotonic() < deadline, f"job {n} has not run"
            time.sleep(0.01)
    scheduler.shutdown()
    assert expected == _ran


def mlflow(client):
    os.environ["MLFLOW_DISABLE_TELEMETRY"] = "true"
    from mlflow import MlflowClient

    tracking, names = MlflowClient(url(client)), []
    experiment = tracking.create_experiment("trial")
    for n in steps():
        run = tracking.create_run(experiment, run_name=f"Run {n}").info.run_id
        tracking.log_param(run, "n", n)
        tracking.log_metric(run, "loss", n)
        tracking.set_terminated(run)
        names.append(f"Run {n}")
    runs = tracking.search_runs([experiment], "run_name LIKE 'Run%'", max_results=50_000, order_by=["metrics.loss"])
    assert [run.info.run_name for run in runs] == names
    assert not tracking.search_runs([experiment], "run_name LIKE 'run%'")


def langgraph(client):
    from typing import TypedDict

    from langgraph.checkpoint.sqlite import SqliteSaver
    from langgraph.graph import START, StateGraph

    class State(TypedDict, total=False):
        count: int

    builder = StateGraph(State).add_node("add", lambda state: {"count": state.get("count", 0) + 1})
    with contextlib.closing(dbaccessor.connect(**client, check_same_thread=False)) as connection:
        graph = builder.add_edge(START, "add").compile(checkpointer=SqliteSaver(connection))
        thread, count = {"configurable": {"thread_id": "1"}}, 0
        for n in steps():
            assert (count := graph.invoke({}, thread)["count"]) == n + 1
        assert len(list(graph.get_state_history(thread))) == 3 * count


def dbos(client):
    for name in [name for name in os.environ if name.startswith("DBOS")]:
        del os.environ[name]  # Without a key or an endpoint, DBOS contacts no service.
    from dbos import DBOS

    DBOS(config={"name": "orders", "system_database_url": url(client), "enable_otlp": False, "log_level": "WARNING"})
    reserve = DBOS.step()(note)

    @DBOS.workflow()
    def ship(n):
        return f"parcel {n}"

    @DBOS.workflow()
    def order(n):
        reserve(n)
        DBOS.set_event("price", n)
        assert DBOS.recv("payment", timeout_seconds=120) == n
        return shipping.enqueue(ship, n).get_result(polling_interval_sec=0.1)

    DBOS.launch()
    shipping = DBOS.register_queue("shipping", polling_interval_sec=0.1)
    expected = []
    for n in steps():
        handle = DBOS.start_workflow(order, n)
        DBOS.send(handle.workflow_id, n, "payment")
        assert handle.get_result() == f"parcel {n}"
        assert DBOS.get_event(handle.workflow_id, "price") == n
        expected.append(n)
    assert [workflow.status for workflow in DBOS.list_workflows()] == ["SUCCESS"] * 2 * len(expected)
    DBOS.destroy()
    assert expected == _ran


def log_moves():
    logger = logging.getLogger("dbaccessor.localtransactions")
    logger.setLevel(logging.DEBUG)
    logger.addHandler(logging.FileHandler("moves.log"))


def main():
    complaints = []

    def record(*arguments, **options):
        log_record = original_factory(*arguments, **options)
        if log_record.levelno >= logging.WARNING and not log_record.name.startswith("dbaccessor"):
            complaints.append(f"{log_record.name}: {log_record.getMessage()}")
        return log_record

    original_factory = logging.getLogRecordFactory()
    logging.setLogRecordFactory(record)
    log_moves()
    globals()[sys.argv[1]](json.loads(sys.argv[2]))
    assert not complaints, complaints


if __name__ == "__main__":
    main()
