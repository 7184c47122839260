"""Processes that each call `dbaccessor.connect` and then wait."""

import json
import os
import select
import signal
import subprocess
import sys
import time
import types
from pathlib import Path

import dbaccessor
from dbaccessor import authority
from dbaccessor.state import status_socket
from injection import freezing
from plugins import member_processes
from system import preloaded


class Members:
    """Numbered members on loopback addresses with TLS. A context manager that stops whatever it started."""

    def __init__(self, root, count=3, block=78):
        self.root = root
        self.addresses = [f"127.{block}.{os.getpid() % 250}.{10 + n}" for n in range(count)]
        self.processes = {}
        self._directories = {}
        authority.found(root / "authority")
        authority.sign_client(root / "authority", root / "client")
        self.outside = {"members": self.addresses, "tls": str(root / "client")}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        dbaccessor.close_all()
        self.kill(*self.processes)

    def arguments(self, n):
        place = {"directory": str(self.root / str(n)), "address": self.addresses[n], "members": self.addresses}
        return {**place, "secret": str(self.root / "authority" / authority.FILE_NAME)}

    def start(self, *numbers, imports=(), library=None, **options):
        """Start a member. `library` is a directory that contains another version's packages."""
        environment = preloaded.environment()
        if library is not None:
            environment["PYTHONPATH"] = os.pathsep.join([str(library), environment["PYTHONPATH"]])
        for n in numbers:
            self._directories[n] = Path(options.get("directory", self.root / str(n)))
            words = [json.dumps({**self.arguments(n), **options}), *imports]
            self.processes[n] = preloaded.converse("programs.connecting_member", words, environment)

    def run_program(self, code, *, library):
        """Run `code` with another version's packages, and with `db` connected to the cluster in autocommit mode."""
        program = f"import dbaccessor; db = dbaccessor.connect(**{self.outside}, autocommit=True); {code}"
        subprocess.run([sys.executable, "-c", program], env={"PYTHONPATH": str(library)}, check=True, timeout=60)

    def status(self, n):
        """Return the member's status document, or {} if it does not respond."""
        try:
            return json.loads(status_socket.ask(self.root / str(n)))
        except (OSError, ValueError):
            return {}

    def wait_for_status(self, n, fact):
        deadline = time.monotonic() + 60
        while not ((status := self.status(n)) and fact(status)):
            assert time.monotonic() < deadline, status
            time.sleep(0.1)
        return status

    def said(self, n):
        """Return "ready" if the member's `connect` call succeeded, or else its error."""
        assert select.select([self.processes[n].stdout], [], [], 90)[0], f"member {n} says nothing"
        return self.processes[n].stdout.readline().strip()

    def wait_until_it_says(self, n, text):
        """Make a member retry its failed call until the outcome contains `text`."""
        deadline = time.monotonic() + 90
        while text not in (said := self.said(n)):
            assert time.monotonic() < deadline, said
            print(file=self.processes[n].stdin, flush=True)

    def form(self, **options):
        self.start(*range(len(self.addresses)), **options)
        said = [self.said(n) for n in self.processes]
        assert said == ["ready"] * len(self.addresses), said

    def leader(self):
        self.connect().execute("SELECT 1")
        client = dbaccessor.connect(**self.outside)._session._client
        name = client.call(lambda: client.connector.find_leader(deadline=client._loop.time() + 30))
        return self.addresses.index(name.split("-")[1])

    def connect(self, **options):
        return dbaccessor.connect(**{**self.outside, "wait_seconds": 30, **options})

    def member_pid(self, n):
        return member_processes.only(self._directories[n])

    def freeze(self, n):
        freezing.freeze(types.SimpleNamespace(pid=self.member_pid(n), send_signal=lambda it: self._send(n, it)))

    def thaw(self, n):
        self._send(n, signal.SIGCONT)

    def _send(self, n, number):
        member_processes.send(self._directories[n], number)

    def kill(self, *numbers):
        """Kill the programs and their members, as a machine failure would."""
        for n in numbers:
            process = self.processes.pop(n)
            process.kill()
            process.wait(30)
            member_processes.kill(self._directories[n])
            for pipe in filter(None, (process.stdin, process.stdout)):
                pipe.close()
