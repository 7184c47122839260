"""With preloaded packages, hooks and services are forked, and see the same environment as a new interpreter."""

import json
import re

import pytest

from clusters import pulse_run

# Hook and service write down all that a program can tell of how it was started.
TOLD = """
import json, os, pathlib, resource, signal, sys

def write(name):
    proc = pathlib.Path("/proc/self")
    status = dict(line.split(":\\t", 1) for line in (proc / "status").read_text().splitlines())
    told = {
        "name": (__name__, "localjuju" in sys.modules),
        "arguments": (sys.argv, (proc / "cmdline").read_bytes().rstrip(b"\\0").decode().split("\\0")),
        "executable": (sys.executable, os.path.realpath(proc / "exe")),
        "path": [os.path.realpath(folder) for folder in sys.path],
        "environment": {k: v for k, v in os.environ.items() if k not in ("JUJU_CONTEXT_ID", "JUJU_MODEL_UUID")},
        "place": (os.getcwd(), os.uname().nodename, os.getppid()),
        "files": {f: str((proc / "fd" / f).readlink()).partition(":")[0] for f in os.listdir(proc / "fd")[:-1]},
        "signals": [str(signal.getsignal(n)) for n in signal.valid_signals()] + [status["SigBlk"], status["SigIgn"]],
        "limits": (resource.getrlimit(resource.RLIMIT_NOFILE), os.nice(0), status["Umask"], status["Threads"]),
        "user": (os.getuid(), os.getgid(), status["CapEff"], os.getsid(0) == os.getpid()),
    }
    pathlib.Path("/var/lib", name).write_text(json.dumps(told))
"""
CHARM = """
import os, pathlib, subprocess, sys
import told

hook = os.environ["JUJU_DISPATCH_PATH"].partition("/")[2]
told.write(hook)
if hook == "start":
    folder = pathlib.Path(__file__).parent
    unit = f"[Service]\\nExecStart={sys.executable} -m service 1 2\\nEnvironment=PYTHONPATH={folder}\\nNice=3\\n"
    pathlib.Path("/etc/systemd/system/told.service").write_text(unit + "UMask=0027\\nLimitNOFILE=512\\n")
    subprocess.run(["systemctl", "start", "told"], check=True)
if hook == "config-changed" and pathlib.Path("/var/lib/fail").exists():
    raise RuntimeError("as told")
"""
SERVICE = """
import time
import told

told.write("service")
time.sleep(4715)
"""


@pytest.fixture
def charm(tmp_path):
    folder = tmp_path / "charm"
    (folder / "src").mkdir(parents=True)
    (folder / "charmcraft.yaml").write_text("name: told\ntype: charm\nconfig: {options: {x: {type: string}}}\n")
    for name, text in (("told", TOLD), ("charm", CHARM), ("service", SERVICE)):
        (folder / f"src/{name}.py").write_text(text)
    return folder


def told(folder, charm, **options):
    """What the programs of one unit wrote down, and what was logged of one that fails."""
    with pulse_run.pulse_run(folder, **options) as run:
        run.client.call("deploy", path=str(charm), name="controller")
        run.settle()
        disk = run.disk(0) / "var/lib"
        pulse_run.until(lambda: (disk / "service").exists() and (disk / "service").read_text(), 20, "the service")
        run.exec(0, "juju-exec", "-u", "controller/0", "JUJU_DISPATCH_PATH=hooks/asked", "$JUJU_CHARM_DIR/dispatch")
        (disk / "fail").touch()
        run.client.call("config", app="controller", changes={"x": "y"})
        run.client.wait(lambda _: run.workload(0)[0] == "error", 20, "the hook to fail")
        lines = run.client.call("debug-log", unit="controller/0")["lines"]
        failed = [re.sub(r"^.*?(?=WARNING|ERROR)", "", line) for line in lines if re.search("WARNING|ERROR", line)]
        written = {name: json.loads((disk / name).read_text()) for name in ("install", "start", "asked", "service")}
        forks = run.client.home.fork_socket.exists()
        return written, failed[: failed.index(next(x for x in failed if "trying again" in x)) + 1], forks


def test_forked_hooks_and_services_match_new_interpreters(tmp_path, charm):
    usual, usual_log, no_server = told(tmp_path / "usual", charm, preload=())
    forked, forked_log, server = told(tmp_path / "forked", charm, preload=["yaml", "asyncio"])

    assert (no_server, server) == (False, True)
    assert forked.keys() == usual.keys()
    # Only what differs: all of it would fill a screen.
    facts = [(program, fact) for program in usual for fact in usual[program]]
    assert [(p, f, usual[p][f], forked[p][f]) for p, f in facts if usual[p][f] != forked[p][f]] == []
    assert forked_log == usual_log
