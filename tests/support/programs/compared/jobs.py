"""Jobs. The test installs this file in a wheel, runs each job once, and reads its table `done`."""

import asyncio
import atexit
import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from controller.jobs import job
from programs.compared import facts, statements

_ONCE = {"cron": "0 4 29 2 *", "schema": ["CREATE TABLE done (what UNIQUE)"]}
_INSERT = "INSERT INTO done VALUES (?)"
_pool = ThreadPoolExecutor(1)


@job(cron=_ONCE["cron"])
def sql(run):
    facts.run_all(statements, run.connect)
    run.db.execute("CREATE TABLE done AS SELECT ? AS what", [json.dumps(facts.noted)])


@job(**_ONCE)
def pool(run):
    for n in range(14):
        _pool.submit(time.sleep, 1)
        _pool.submit(run.db.execute, _INSERT, [n])


@job(**_ONCE)
def threads(run):
    with ThreadPoolExecutor(8) as writers:
        list(writers.map(lambda n: run.db.execute(_INSERT, [n]), range(40)))
    threading.Thread(target=time.sleep, args=[600], daemon=True).start()
    atexit.register(run.db.execute, _INSERT, ["atexit"])


@job(**_ONCE)
async def burst(run):
    outcomes = await asyncio.gather(
        *(run.async_db.execute(_INSERT, [n % 30]) for n in range(40)), return_exceptions=True
    )
    await run.async_db.execute(_INSERT, [str(sorted(type(each).__name__ for each in outcomes))])


@job(**_ONCE)
async def cancelled(run):
    async def write():
        async with run.async_db.transaction() as tx:
            await tx.execute(_INSERT, ["half"])
            asyncio.current_task().cancel()
            await asyncio.sleep(600)

    await asyncio.gather(write(), return_exceptions=True)
    await run.async_db.execute(_INSERT, ["next"])


@job(**_ONCE)
def raises(run):
    run.db.execute(_INSERT, [repr((run.slot, run.attempt, run.previous))])
    with run.db:
        run.db.execute(_INSERT, ["half"])
        raise KeyError


@job(**_ONCE)
def exits(run):
    run.db.execute(_INSERT, ["whole"])
    sys.exit(0)


@job(**_ONCE)
def uncommitted(run):
    run.connect().execute(_INSERT, ["forgotten"])


@job(**_ONCE, timeout=10)
def overdue():
    threading.Thread(target=time.sleep, args=[600]).start()
