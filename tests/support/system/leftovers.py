"""Finds what a demo has left behind."""

import os
from pathlib import Path


def remains(folder: Path) -> list[str]:
    """Return the processes and mounts that refer to the directory, and its contents other than the demo's result."""
    found = [f"file {path.name}" for path in folder.iterdir() if path.name != "out.json"]
    found += [
        f"mount {line.split()[1]}" for line in Path("/proc/mounts").read_text().splitlines() if str(folder) in line
    ]
    for pid in (int(name) for name in os.listdir("/proc") if name.isdecimal()):
        try:
            command = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
        except OSError:
            continue
        if str(folder) in command:
            found.append(f"process {pid}: {command}")
    return found
