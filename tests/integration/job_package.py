"""Builds a job package that logs its runs and environment, and depends on the packed charm's compiled MarkupSafe."""

from __future__ import annotations

import re
import tarfile
import zipfile
from pathlib import Path

from samples import wheel_files

_PROGRAM = """
import ctypes, hashlib, json, multiprocessing, os, shutil, socket, ssl, subprocess, time, uuid

from controller.jobs import job
from markupsafe import _speedups


def surroundings():
    with multiprocessing.Pool(1) as pool:
        assert pool.map(abs, [-1]) == [1] and ctypes.CFUNCTYPE(ctypes.c_int)(lambda: 1)() == 1
    assert socket.getaddrinfo("localhost", 443) and ssl.create_default_context().get_ca_certs()
    state = "/var/lib/ha-controller"
    files = [f"{state}/tls/key.pem", f"{state}/job-settings.json"]
    return {
        "uid": os.getuid(),
        "readable": [file for file in files if subprocess.run(["cat", file], capture_output=True).returncode == 0],
        "tmp": shutil.disk_usage("/tmp").total >> 20,
        "compiled": _speedups.__file__,
    }


@job(every=2, settings={"seconds": 0.0}, secrets=["token"], schema="CREATE TABLE runs (id TEXT)")
def census(run):
    token, own = run.settings["token"], {"id": uuid.uuid4().hex, "version": VERSION, "controller": run.controller}
    own |= {"slot": run.slot and run.slot.timestamp(), "token": hashlib.sha256(token.encode()).hexdigest()}
    print(json.dumps({**own, "time": time.time()}), "with", token)
    if VERSION == "broken":
        raise OSError(f"the cloud refuses {token}")
    run.db.execute("INSERT INTO runs VALUES (?)", (own["id"],))
    print(json.dumps({**own, "time": time.time(), **surroundings()}))
    for _ in range(round(run.settings["seconds"] * 10)):
        if os.path.exists(f"/run/finish-{own['id']}"):
            run.db.execute("INSERT INTO runs VALUES (?)", (f"finished {own['id']}",))
            run.log.warning("finished %s", own["id"])
            break
        time.sleep(0.1)
        print(json.dumps({**own, "time": time.time()}))
"""
_MARKUPSAFE = re.compile(r"venv/lib/[^/]+/site-packages/(markupsafe(-[^/]+)?/.+)", re.IGNORECASE)


def census(packed: Path, folder: Path, version: str, *, is_broken: bool = False) -> Path:
    """Return a tar file with the job's wheel and MarkupSafe's."""
    files = {
        "census.py": f"VERSION = {'broken' if is_broken else version!r}\n{_PROGRAM}",
        f"census-{version}.dist-info/entry_points.txt": "[ha_controller.jobs]\ncensus = census:census\n",
    }
    target, dependency = folder / f"census-{version}.tar", folder / "markupsafe.whl"
    with zipfile.ZipFile(packed) as charm, zipfile.ZipFile(dependency, "w", zipfile.ZIP_DEFLATED) as wheel:
        for match in filter(None, map(_MARKUPSAFE.fullmatch, charm.namelist())):
            wheel.writestr(match[1], charm.read(match[0]))
    with tarfile.open(target, "w") as tar:
        for file in (dependency, wheel_files.wheel(folder, "census", version, files, "Requires-Dist: MarkupSafe\n")):
            tar.add(file, file.name)
    return target
