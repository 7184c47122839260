"""Ends the hook with a clear status if the charm was packed for another base. Importing this module does the check.

Juju 4.0 accepts a refresh to such a charm. If every hook then failed, the operator would have to resolve each unit
before refreshing again. Skipping a hook is harmless, because the next one reads everything again.
"""

import importlib.util
import os
import subprocess
import sys

# A unit must not be removed without handing over its data.
_REMOVAL_HOOKS = ("hooks/data-storage-detaching", "hooks/db-cluster-relation-broken", "hooks/stop", "hooks/remove")

_ops = importlib.util.find_spec("ops")
# The bytecode of the previous charm's packages may remain, in which case `ops` is an empty namespace package.
if _ops is None or _ops.origin is None:
    _python = f"{sys.version_info.major}.{sys.version_info.minor}"
    _problem = f"this charm file is for another base, not for Python {_python}: refresh to one for this machine's base"
    _event = os.environ.get("JUJU_DISPATCH_PATH", "")
    subprocess.run(["status-set", "blocked", _problem], check=False)
    sys.exit(0 if _event.startswith("hooks/") and _event not in _REMOVAL_HOOKS else _problem)
