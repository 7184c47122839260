"""Starts `dbaccessor serve` for tests: `serve` starts one member, and `Served` starts three with TLS."""

import collections
import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import dbaccessor
from clusters import commit_paths
from dbaccessor import authority
from dbaccessor.standalone.program import supervisor
from dbaccessor.state import status_socket
from system import preloaded

LIBRARY = str(Path(__file__).parents[3] / "lib")


def serve(*words, variables=(), log=None, through=(), program=(), is_preloaded=False):
    """Start `dbaccessor serve WORDS` and return its process, which the caller must stop.

    `variables` are added to its environment, and its output is appended to the `log` file. `through` is a command
    prefix, such as nsenter. `program` replaces Python's `-m dbaccessor` arguments, for a member with modified code. A
    preloaded process starts faster, but supports neither of these two options, nor LD_PRELOAD.
    """
    words = ["serve", *map(str, words)]
    with contextlib.ExitStack() as files:
        nothing = files.enter_context(open(os.devnull)).fileno()
        output = files.enter_context(log.open("ab")).fileno() if log else 2
        if is_preloaded:
            assert not (through or program)
            environment = preloaded.environment(**dict(variables))
            return preloaded.start("dbaccessor", words, environment, (nothing, output, output))
        line = [*through, sys.executable, *(program or ("-m", "dbaccessor")), *words]
        environment = {**os.environ, "PYTHONPATH": LIBRARY, **dict(variables)}
        return subprocess.Popen(line, env=environment, stdin=nothing, stdout=output, stderr=output)


def with_size_limits(**values):
    """Return a `program` for a member in whose `size_limits` these constants have other values."""
    imports = "import runpy; from dbaccessor.dqlite.workarounds import size_limits"
    return "-c", f"{imports}; vars(size_limits).update({values}); runpy.run_module('dbaccessor', run_name='__main__')"


def status(directory):
    """Return a member's status document, or {} if the member does not respond."""
    try:
        return json.loads(status_socket.ask(directory))
    except (OSError, ValueError):
        return {}


def is_ready(directory):
    state = supervisor.ask(directory)
    return state is not None and state.is_ready


@contextlib.contextmanager
def ready_member(directory, address, **options):
    """Yield the process of a cluster's only member once it is ready, and then kill it. The options are `serve`'s."""
    with serve(directory, "--address", address, "--members", address, **options) as process:
        try:
            deadline = time.monotonic() + 60
            while not is_ready(directory):
                assert process.poll() is None, "the member has ended"
                assert time.monotonic() < deadline, status(directory)
                time.sleep(0.05)
            yield process
        finally:
            process.kill()
            dbaccessor.close_all()


class Served:
    """A context manager that starts the members, waits until they are healthy, and stops them on exit.

    `variables` are added to the members' environment. `commit_paths` requires `has_metrics`. If `log` is given, the
    members append their warnings to that file. `program` is as for `serve`, and applies to each later start.
    """

    def __init__(
        self, root, databases=("main",), packages=(), *, variables=(), has_metrics=False, log=None, program=()
    ):
        self.root = root
        self.program = program
        self._log = log
        self.addresses = [f"127.81.{os.getpid() % 250}.{10 + n}" for n in range(3)]
        self._databases = ",".join(databases)
        self._variables = {**dict(variables), "PYTHONPATH": os.pathsep.join([*map(str, packages), LIBRARY])}
        self._has_metrics = has_metrics
        self._processes = {}
        authority.found(root / "authority")
        authority.sign_client(root / "authority", root / "client")
        self.outside = {"members": ",".join(self.addresses), "tls": str(root / "client")}

    def __enter__(self):
        try:
            for n in range(3):
                self.start(n)
            self.leader()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for n in list(self._processes):
            self.kill(n)

    def arguments(self, n):
        place = {"directory": str(self.root / str(n)), "address": self.addresses[n], "members": self.outside["members"]}
        if local_reads := os.environ.get("HA_CONTROLLER_LOCAL_READS"):
            place["local_reads"] = local_reads
        return {**place, "secret": str(self.root / "authority" / authority.FILE_NAME)}

    def start(self, n, **more_variables):
        given = {**self.arguments(n), "database": self._databases}
        if self._has_metrics:
            given["metrics_listen"] = self.addresses[n]
        variables = {f"DBACCESSOR_{name.upper()}": value for name, value in given.items()}
        variables |= self._variables | more_variables
        level = "warning" if self._log else "error"
        self._processes[n] = serve("--log-level", level, variables=variables, log=self._log, program=self.program)

    def pid(self, n):
        return self._processes[n].pid

    def stop(self, n):
        self._processes[n].terminate()
        assert self._processes[n].wait(60) == 0
        del self._processes[n]

    def kill(self, n):
        (process := self._processes.pop(n)).kill()
        process.wait(30)

    def leader(self):
        """Wait until all members are ready and report a healthy cluster. Return the leader's number."""
        deadline = time.monotonic() + 120
        while None in (leaders := {self._leader_of(n) for n in range(3)}) or len(leaders) > 1:
            assert time.monotonic() < deadline, json.dumps([status(self.root / str(n)) for n in range(3)])
            time.sleep(0.2)
        return self.addresses.index(leaders.pop())

    def commit_paths(self):
        """Return how many commits the running members have led, by path."""
        return sum((commit_paths.read(self.addresses[n]) for n in self._processes), collections.Counter())

    def _leader_of(self, n):
        assert self._processes[n].poll() is None, f"member {n} has ended"
        cluster = status(self.root / str(n)).get("cluster")
        if not (is_ready(self.root / str(n)) and cluster and cluster["health"] == "healthy"):
            return None
        return next((member["address"].rpartition(":")[0] for member in cluster["members"] if member["leader"]), None)
