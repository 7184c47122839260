"""Unpacks state directories that a released version wrote, for a test that upgrades them in place."""

import json
import subprocess
from pathlib import Path

from dbaccessor.state.store import Store

RELEASED = Path(__file__).parents[2] / "golden" / "released-data"
# The members of the `dbaccessor.connect` samples. They have no TLS, and need a private network.
ADDRESSES = "127.0.0.1", "127.0.0.2", "127.0.0.3"


def unpack(sample: str, directory: Path) -> None:
    """Unpack a sample of one state directory, or of several side by side, so that no member sees it as a copy."""
    directory.mkdir(mode=0o700, exist_ok=True)
    subprocess.run(["tar", "xf", RELEASED / sample, "--no-same-owner", "-C", directory], check=True)
    for file in (*directory.glob("identity.json"), *directory.glob("*/identity.json")):
        file.write_text(json.dumps(json.loads(file.read_text()) | {"fingerprint": Store(file.parent).fingerprint()}))
