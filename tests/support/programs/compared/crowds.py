"""A related application whose workers have as many threads as it may have connections."""

import multiprocessing
import time
from concurrent.futures import ThreadPoolExecutor

from programs.compared.facts import note

_WORKERS = 3
_THREADS = 8
_SECONDS = 60


def new_process_connects_while_all_workers_wait(connect):
    def work():
        writers = [connect(autocommit=True, wait_seconds=_SECONDS) for _ in range(_THREADS)]
        steps.wait()
        writers[0].execute("INSERT INTO visit VALUES ('alone')")
        steps.wait()
        steps.wait()
        with ThreadPoolExecutor(_THREADS) as pool:
            list(pool.map(lambda db: db.execute("INSERT INTO visit VALUES ('together')"), writers))

    def read():
        is_crowded.wait(_SECONDS)
        connect(start_seconds=10).execute("SELECT count(*) FROM visit").fetchall()

    forks = multiprocessing.get_context("fork")
    steps = forks.Barrier(1 + _WORKERS, timeout=_SECONDS)
    is_crowded = forks.Event()
    reader, *workers = (forks.Process(target=target, daemon=True) for target in [read, *[work] * _WORKERS])
    for process in (reader, *workers):
        process.start()
    holder = connect(autocommit=True)
    holder.execute("CREATE TABLE visit (how)")
    steps.wait()
    steps.wait()
    with holder.transaction():
        holder.execute("DELETE FROM visit")
        steps.wait()
        time.sleep(3)  # The workers open as many connections as they want.
        is_crowded.set()
        reader.join(_SECONDS)
    for worker in workers:
        worker.join(_SECONDS)
    note("exit status of the new process", reader.exitcode)
    note("exit statuses of the workers", [worker.exitcode for worker in workers])
