"""The library's tutorial, its transactions page, and its reference examples run exactly as written."""

import ast
import asyncio
import contextlib
import os
import re
import runpy
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters import embedded
from dbaccessor.client.core import marking
from dbaccessor.sql import marks
from injection.lost_requests import MARK
from injection.lost_requests import lose as lose

DOCS = Path(__file__).parents[4] / "docs"
RELEASED = "../tests/golden/released-docs"
NETWORK = f"127.70.{os.getpid() % 250}."


def blocks(page, language):
    found = re.findall(r"^```(\w*)\n(.*?)^```$", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)
    return [text for kind, text in found if kind == language]


def save_programs(page, folder):
    for program in blocks(page, "python"):
        (folder / re.match(r'"""([\w.]+):', program)[1]).write_text(program)


def type_in_one_shell(script, folder):
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    options = {"cwd": folder, "env": environment, "stdout": subprocess.PIPE, "text": True, "start_new_session": True}
    with subprocess.Popen(["bash", "-ec", script.replace("127.0.0.", NETWORK)], **options) as shell:
        try:
            printed, _ = shell.communicate(timeout=600)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, printed
    return printed


def type_beside_a_member(script, folder):
    serve = "dbaccessor serve data --address 127.0.0.9 >&2 & until dbaccessor ready data >&2; do sleep 0.2; done\n"
    return type_in_one_shell(f"{serve}{script}kill $!; wait", folder)


@pytest.mark.long
@pytest.mark.parametrize("folder", ["tutorial", RELEASED], ids=["today", "released"])
def test_the_tutorial_prints_what_it_shows(tmp_path, folder):
    page = f"{folder}/first-program.md"
    save_programs(page, tmp_path)
    _install, *steps = blocks(page, "sh")  # Installing needs the network. tests/packing/test_wheel.py does it.

    printed = type_in_one_shell("".join(steps), tmp_path)

    shown = blocks(page, "")
    assert [line for line in printed.splitlines(keepends=True) if line in shown] == shown
    assert (tmp_path / "guestbook.tar").exists()


@pytest.mark.long
def test_the_commands_before_an_upgrade_make_a_backup(tmp_path):
    (commands,) = blocks("how-to/upgrade.md", "sh")

    type_beside_a_member(commands.replace("/var/lib/shop", "data"), tmp_path)

    assert (tmp_path / "before-upgrade.tar").exists()


@pytest.mark.long
@pytest.mark.parametrize("folder", ["how-to", RELEASED], ids=["today", "released"])
def test_the_bank_pays_the_rent_and_adds_interest(tmp_path, folder):
    save_programs(f"{folder}/transactions.md", tmp_path)

    printed = type_beside_a_member("python pay.py data\npython interest.py data\n", tmp_path)

    assert printed.split() == ["30", "77"]


@pytest.mark.long
def test_concurrent_orders_get_the_ids_that_the_manual_names(tmp_path):
    save_programs("how-to/concurrent-writers.md", tmp_path)

    printed = type_beside_a_member("python order.py data\npython order.py data\n", tmp_path)

    assert printed.split() == ["1000", "2000"]


@pytest.mark.parametrize("is_stored", [True, False])
def test_the_retry_loop_pays_once_after_commit_in_doubt(empty, lose, tmp_path, monkeypatch, is_stored):
    save_programs("how-to/transactions.md", tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    pay = runpy.run_path(tmp_path / "pay.py")
    monkeypatch.setattr(marks, "KEPT", 2)
    monkeypatch.setattr(marks, "_SURPLUS", 1)
    monkeypatch.setattr(marking, "_ANCHOR_SECONDS", 0)
    statements = []

    def prune_the_marks(_connection):
        with contextlib.closing(dbaccessor.connect(**empty, autocommit=True)) as other:
            other._session._route.is_reserved_for_replay = lambda connection: False
            for _ in range(8):
                other.execute("INSERT INTO transfer VALUES (random())")

    with contextlib.closing(dbaccessor.connect(**empty)) as db:
        db.executescript(pay["bank"].SCHEMA)
        db.set_trace_callback(statements.append)
        lose(MARK, arrives=is_stored, then=prune_the_marks)

        pay["pay_rent"](db, "december")

        assert sum("INSERT INTO transfer" in statement for statement in statements) == 2
        assert db.execute("SELECT * FROM account ORDER BY name").fetchall() == [("rent", 30), ("savings", 70)]


@pytest.mark.parametrize("folder", ["reference", pytest.param(RELEASED, marks=pytest.mark.long, id="released")])
def test_the_examples_of_the_reference_run_one_after_the_other(cluster, capsys, folder):
    async def play(accessor):
        await accessor.create_database("main", [])
        names = {"dbaccessor": dbaccessor, "accessor": accessor, "database": accessor.database("main")}
        for example in blocks(f"{folder}/asyncio.md", "python") + blocks(f"{folder}/schema-patches.md", "python"):
            async with asyncio.timeout(60):
                await eval(compile(example, "example", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)

    embedded.on_one(cluster, play)

    assert re.fullmatch(r"1 1\nmysql/0\ndelete .*1.*\n.*5.*\n", capsys.readouterr().out)
