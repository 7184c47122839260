"""Appends a line of JSON to a journal for each hook: its environment, and what the hook commands answer.

With arguments, it runs each as a shell command, and records these answers instead. It needs only Python itself.
"""

import contextlib
import json
import os
import subprocess
import sys
import time

FOLDER = "/var/lib/recorder"
ORDER = f"{FOLDER}/order"
REBOOTED = f"{FOLDER}/rebooted"
# These hooks end only when the file ORDER says "go". At "look", they ask their questions again.
HELD = ("data-storage-detaching", "peers-relation-broken", "stop", "remove")
MAX_HOLD_SECONDS = 1200
UNITS_PER_APPLICATION = 3
UNIT = os.environ["JUJU_UNIT_NAME"]
APP = UNIT.partition("/")[0]


def run(*words):
    """Return what a command prints, parsed if it is JSON. For a failure, return the exit status and the error."""
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        return f"exit {done.returncode}: {done.stderr.strip()}"
    with contextlib.suppress(ValueError):
        return json.loads(done.stdout)
    return done.stdout


def poll():
    """Return the answers to the questions that every hook asks."""
    answers = {}

    def ask(line):
        answers[line] = run(*line.split(), "--format=json")
        return answers[line]

    def listed(line):
        answer = ask(line)
        return answer if isinstance(answer, list) else []

    for line in ("is-leader", "goal-state", "config-get", "status-get --include-data", "secret-get --label shared"):
        ask(line)
    for storage in listed("storage-list"):
        ask(f"storage-get -s {storage}")
    for relation in listed("relation-ids peers"):
        ask(f"relation-list -r {relation}")
        ask(f"relation-get -r {relation} --app - {APP}")
        for number in range(UNITS_PER_APPLICATION):  # Also units that have left, or have not joined.
            ask(f"relation-get -r {relation} - {APP}/{number}")
    for relation in listed("relation-ids out" if APP == "a" else "relation-ids in"):
        ask(f"relation-list -r {relation}")
        for app in ("a", "b"):
            ask(f"relation-get -r {relation} --app - {app}")
    return answers


def record(name, ask):
    entry = {"time": time.time(), "name": name, "environment": dict(os.environ), "answers": ask()}
    with open(f"{FOLDER}/journal", "a") as journal:
        journal.write(json.dumps(entry) + "\n")


def hold(name):
    """Follow orders until one says "go". An order's file is removed when it is carried out."""
    run("status-set", "blocked", f"held in {name}")
    deadline = time.monotonic() + MAX_HOLD_SECONDS
    while time.monotonic() < deadline:
        order = ""
        with contextlib.suppress(FileNotFoundError), open(ORDER) as file:
            order = file.read().strip()
        if order == "look":
            record(f"still in {name}", poll)
            os.unlink(ORDER)
        elif order == "go":
            run("status-set", "active")
            os.unlink(ORDER)
            return
        time.sleep(0.05)
    sys.exit(f"no order to end {name}")


def main():
    os.makedirs(FOLDER, exist_ok=True)
    if sys.argv[1:]:
        record("juju exec", lambda: {line: run("bash", "-c", line) for line in sys.argv[1:]})
        return
    name = os.environ["JUJU_DISPATCH_PATH"].removeprefix("hooks/")
    if name == "update-status":
        return
    record(name, poll)
    if name == "install":
        run("status-set", "active")
    if name == "config-changed" and run("config-get", "word") == "reboot\n" and not os.path.exists(REBOOTED):
        open(REBOOTED, "x").close()
        run("juju-reboot")
    if name == "start" and os.path.exists(REBOOTED):
        run("status-set", "active", "rebooted")
    if name in HELD:
        hold(name)


main()
