"""A worker that interrupts slow work with SIGALRM, as job queues do, then rolls back and continues.

Python 3.14 can leak a lock at such an exception (https://github.com/python/cpython/issues/148874). To test that case,
run `tox -e py314 -- -m long tests/functional/test_released_programs.py -k timeouts`.
"""

import subprocess
import sys

from programs.compared import facts

_WORKER = """
import faulthandler, random, signal
import dbaccessor

class JobTimeout(Exception):
    pass

def interrupt(*_):
    raise JobTimeout

signal.signal(signal.SIGALRM, interrupt)
random.seed(1)
db = dbaccessor.connect(**{arguments})
for _ in range(1500):
    faulthandler.dump_traceback_later(30, exit=True)
    db.execute("INSERT INTO item VALUES (NULL)")
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(0.001, 0.003))
        for _ in range(900):
            db.execute("INSERT INTO item VALUES (NULL)")
        signal.setitimer(signal.ITIMER_REAL, 0)
    except JobTimeout:
        pass
    db.rollback()
"""


def worker_continues_after_a_timeout(connect):
    connect().executescript("CREATE TABLE item (id INTEGER PRIMARY KEY)")
    worker = subprocess.run(
        [sys.executable, "-c", _WORKER.format(arguments=facts.arguments())], timeout=300, check=False
    )
    facts.note("exit status", worker.returncode)
