"""Runs the programs of one module: `python -m programs.compared MODULE ARGUMENTS`, with those of `connect` as JSON."""

import functools
import importlib
import json
import sys

import dbaccessor
from programs.compared import facts

module = importlib.import_module(f"programs.compared.{sys.argv[1]}")
facts.run_all(module, functools.partial(dbaccessor.connect, **json.loads(sys.argv[2])))
print(json.dumps({"library": dbaccessor.__file__, "facts": facts.noted}))
