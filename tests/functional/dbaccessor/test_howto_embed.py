"""The examples in docs/how-to/embed-dbaccessor.md run unchanged, and survive the failures that the guide describes."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from dbaccessor import ownconf
from dbaccessor.dqlite import library_file
from plugins import library_version
from system import preloaded, typed_commands
from system.http_requests import try_request

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs" / "how-to" / "embed-dbaccessor.md").read_text()
RELEASED = (ROOT / "tests" / "golden" / "released-docs" / "embed-dbaccessor.md").read_text()
EXAMPLES = ROOT / "docs" / "examples" / "embedded"
ENVIRONMENT = preloaded.environment()
SECONDS = 40


def programs(text: str) -> dict[str, str]:
    """Return the programs in this Markdown text, keyed by the name in their first line."""
    blocks = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    return {name[1]: block for block in blocks if (name := re.match(r'"""([\w-]+\.py): ', block))}


class Inventory:
    """The example's processes, each with a state directory under a common parent."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        # The module that runs a file, after its own arguments.
        self.runner = ["programs.program_file"]
        self.running: dict[int, preloaded.Process] = {}
        self._all: list[preloaded.Process] = []
        for program in EXAMPLES.glob("*.py"):
            shutil.copy(program, folder)

    def write_programs(self, text: str) -> None:
        for name, program in programs(text).items():
            (self.folder / name).write_text(program)

    def state_dir(self, n: int) -> Path:
        return self.folder / str(n)

    def errors(self, n: int) -> Path:
        """Return what the process has written to stderr since it last started."""
        return self.folder / f"{n}.errors"

    def address(self, n: int) -> str:
        return f"127.83.{os.getpid() % 250}.{10 + n}"

    def start(
        self,
        numbers: Sequence[int],
        members: Sequence[int],
        *options: str,
        gone: Sequence[int] = (),
        clear: bool = True,
    ) -> None:
        told = [*(f"{n}={self.address(n)}" for n in members), *(f"{n}=" for n in gone)]
        more = ["--in-clear", *options] if clear else options
        for n in numbers:
            self._spawn(n, "inventory.py", *more, str(self.state_dir(n)), str(n), *told)

    def start_as_typed(self) -> None:
        """Start three members with the page's commands."""
        for n, command in enumerate(typed_commands.commands("embed-dbaccessor", "A complete service")):
            self._spawn(n, *self.relocate(command).split()[1:])

    def relocate(self, text: str) -> str:
        """Replace the guide's directory and addresses with this test's."""
        text = text.replace("/tmp/inventory", str(self.folder))
        return re.sub(r"127\.0\.0\.(\d)", lambda found: self.address(int(found[1]) - 1), text)

    def _spawn(self, n: int, program: str, *arguments: str) -> None:
        module, *words = [*self.runner, str(self.folder / program), *arguments]
        with self.errors(n).open("w") as errors:
            process = preloaded.converse(module, words, ENVIRONMENT, errors.fileno())
        self._all.append(process)
        self.running[n] = process

    def certify(self) -> list[str]:
        """Run the guide's commands that create certificates, and return those commands."""
        commands = re.findall(r"^ *(python -m dbaccessor.authority (?:found|sign) .*)", PAGE, re.MULTILINE)
        for command in commands:
            here = self.relocate(command).replace("~/inventory-ca", f"{self.folder}/ca")
            done = preloaded.Run("dbaccessor.authority", here.split()[3:], ENVIRONMENT).end(SECONDS)
            assert done.returncode == 0, done.stderr
        return commands

    def run(self, *words: str, library: str = "") -> str:
        """Run Python to completion and return its output. `library` is where it would look for libdqlite."""
        environment = {**ENVIRONMENT, library_file.LIBRARY_VARIABLE: library} if library else ENVIRONMENT
        done = subprocess.run(
            [sys.executable, *words],
            cwd=self.folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def counts(self, numbers: Sequence[int]) -> list[int]:
        """Return each process's count, once it is serving."""
        found = []
        for n in numbers:
            line = self._line(n)
            said = re.fullmatch(rf"{n} serves and sees (\d) items\n", line)
            assert said, line or self.errors(n).read_text()
            found.append(int(said[1]))
        return found

    def members(self) -> list[str]:
        """The members that `dbaccessor status` shows on member 0."""
        words = ["status", str(self.state_dir(0)), "--format", "json"]
        cluster = json.loads(preloaded.Run("dbaccessor", words, ENVIRONMENT).end(SECONDS).stdout)["cluster"] or {}
        return sorted(member["controller-id"] for member in cluster.get("members", ()))

    def assert_all_see(self, items: Sequence[int]) -> None:
        for n, process in self.running.items():
            assert process.stdin is not None
            process.stdin.write("\n")
            process.stdin.flush()
            assert self._line(n) == f"{n} sees {[f'item of {i}' for i in items]}\n"

    def end(self, numbers: Sequence[int]) -> None:
        ending = [self.running.pop(n) for n in numbers]
        for process in ending:
            assert process.stdin is not None
            process.stdin.close()
        assert [process.wait(SECONDS) for process in ending] == [0 for _ in ending]

    def _line(self, n: int) -> str:
        out = self.running[n].stdout
        assert out is not None
        return out.readline()

    def close(self) -> None:
        for process in self._all:
            process.kill()
            process.wait()
            for pipe in (process.stdin, process.stdout):
                if pipe is not None:
                    pipe.close()


@pytest.fixture
def inventory(tmp_path: Path) -> Iterator[Inventory]:
    made = Inventory(tmp_path)
    try:
        yield made
    finally:
        made.close()


@pytest.mark.long
@pytest.mark.slow
def test_inventory_bootstraps_once_grows_and_survives_restarts_and_losses(inventory: Inventory):
    three, four = range(3), range(4)
    inventory.start_as_typed()
    assert sorted(inventory.counts(three)) == [1, 2, 3]

    inventory.start([3], four)  # It waits until the others know of it.
    for n in three:
        inventory.end([n])
        inventory.start([n], four)
        inventory.counts([n])
    inventory.counts([3])
    inventory.assert_all_see(four)

    inventory.end(four)
    inventory.start(four, four)
    assert inventory.counts(four) == [4, 4, 4, 4]

    killed = inventory.running.pop(1)
    killed.kill()
    killed.wait()
    inventory.assert_all_see(four)

    inventory.end([0, 2, 3])
    shutil.rmtree(inventory.state_dir(0))
    inventory.start([0], four, "--wait=2")
    wiped = inventory.running.pop(0)
    assert wiped.stdout is not None
    assert (wiped.wait(SECONDS), wiped.stdout.read()) == (1, "")
    assert "no member of cluster inventory-1 has responded yet" in inventory.errors(0).read_text()

    inventory.start(four, four)
    assert inventory.counts(four) == [4, 4, 4, 4]
    inventory.assert_all_see(four)


def test_the_programs_of_the_previous_release_still_run(inventory: Inventory):
    inventory.write_programs(RELEASED)

    inventory.start([0], [0], "--found")

    assert inventory.counts([0]) == [1]
    told = inventory.run("report.py", "", f"0={inventory.address(0)}")
    assert told == "item of 0, made by 0\n"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_stops_inventory_cleanly_while_it_waits_for_input(inventory: Inventory, number: signal.Signals):
    inventory.start([0], [0], "--found")
    inventory.counts([0])
    process = inventory.running.pop(0)

    process.send_signal(number)

    ended = process.wait(SECONDS), library_version.without_warning(inventory.errors(0).read_text())
    assert ended == (0, ""), "a service manager would call this a failure"


def test_ends_on_error_exits_inventory_and_a_new_process_serves(inventory: Inventory):
    end = inventory.folder / "end"
    inventory.runner = ["programs.ending_node", str(end), "programs.program_file"]
    inventory.start([0], [0], "--found")
    inventory.counts([0])

    end.touch()

    assert inventory.running.pop(0).wait(SECONDS) == 1
    assert "RuntimeError: only a new process can go on" in inventory.errors(0).read_text()
    inventory.start([0], [0])
    assert inventory.counts([0]) == [1]


def visit(url: str) -> int:
    """Return the web service's response, once it is listening. It counts visits, so a visit is never retried."""
    deadline = time.monotonic() + SECONDS
    while (body := try_request(url, SECONDS)) is None:
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return json.loads(body)


@pytest.mark.parametrize("server", ["uvicorn", "gunicorn"])
def test_ends_on_error_exits_the_web_server_and_a_new_process_serves(tmp_path: Path, server: str):
    (tmp_path / "web.py").write_text(programs(PAGE)["web.py"])
    address = f"127.84.{os.getpid() % 250}.10"
    ownconf.write(tmp_path / "0", "0", {"0": address}, cluster="web-1", found=True, tls="off")
    words = {
        "uvicorn": ["web:app", f"--app-dir={tmp_path}", f"--host={address}"],
        "gunicorn": [
            "web:app",
            f"--chdir={tmp_path}",
            f"--bind={address}",
            "--worker-class=asgi",
            "--no-control-socket",
        ],
    }[server]
    environment = preloaded.environment(STATE_DIR=str(tmp_path / "0"))
    log, end = tmp_path / "log", tmp_path / "end"

    def start() -> preloaded.Process:
        with log.open("a") as out:
            return preloaded.start(
                "programs.ending_node", [str(end), server, *words], environment, (0, out.fileno(), out.fileno())
            )

    process = start()
    try:
        assert visit(f"http://{address}:8000") == 1
        end.touch()
        if server == "uvicorn":
            assert process.wait(SECONDS) == 1
            process = start()
        else:
            deadline = time.monotonic() + SECONDS
            while "exited with code 1" not in log.read_text():
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.02)
        assert visit(f"http://{address}:8000") == 2
        assert "RuntimeError: only a new process can go on" in log.read_text()
    finally:
        process.terminate()
        process.wait(SECONDS)


@pytest.mark.long
def test_a_member_departs_and_its_number_is_free_for_another_machine(inventory: Inventory):
    three = range(3)
    inventory.start([0], three, "--found")
    inventory.start([1, 2], three)
    inventory.counts(three)

    inventory.end([2])
    shutil.rmtree(inventory.state_dir(2))
    for n in (0, 1):
        inventory.end([n])
        inventory.start([n], [0, 1], gone=[2])
        assert inventory.counts([n]) == [3]
    inventory.start([2], three)
    for n in (0, 1):
        inventory.end([n])
        inventory.start([n], three)
        assert inventory.counts([n]) == [3]
    assert inventory.counts([2]) == [3]


@pytest.mark.long
def test_running_members_drop_a_departed_one_without_a_restart(inventory: Inventory):
    three, four = range(3), range(4)
    rewrite = inventory.relocate(typed_commands.block("embed-dbaccessor", "Change the members"))
    program = inventory.folder / "inventory.py"
    serve = '            await serve(number, accessor.database("inventory"))\n'
    at_signal = f"""\
            def rewrite(state_dir=options.state_dir):
{textwrap.indent(rewrite, " " * 16)}
            asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, rewrite)
"""
    program.write_text(program.read_text().replace(serve, at_signal + serve))
    inventory.start([0], four, "--found")
    inventory.start([1, 2, 3], four)
    inventory.counts(four)
    inventory.end([3])

    for n in three:
        inventory.running[n].send_signal(signal.SIGUSR1)

    deadline = time.monotonic() + SECONDS
    while inventory.members() != ["0", "1", "2"]:
        assert time.monotonic() < deadline, inventory.members()
        time.sleep(0.2)
    inventory.assert_all_see(four)


@pytest.mark.long
def test_tls_cluster_forms_serves_outside_connector_and_last_member_continues_alone(
    inventory: Inventory,
):
    commands = inventory.certify()
    assert [command.split()[3] for command in commands] == ["found", "sign", "sign", "sign"]
    inventory.run("-m", "dbaccessor.authority", "client", "ca", "client")
    three = range(3)

    inventory.start([0], three, "--found", clear=False)
    inventory.start([1, 2], three, clear=False)

    assert sorted(inventory.counts(three)) == [1, 2, 3]
    inventory.assert_all_see(three)
    said = inventory.run("report.py", "client", *(f"{n}={inventory.address(n)}" for n in three), library="none")
    assert said == "".join(f"item of {n}, made by {n}\n" for n in three)

    for n in (1, 2):
        inventory.running.pop(n).kill()
    inventory.end([0])
    inventory.start([0], [0], gone=[1, 2], clear=False)
    assert inventory.counts([0]) == [3]
