"""Runs a program whose node stops permanently as soon as a file exists: ending_node.py FILE MODULE ARGUMENTS…

The file is then deleted, so that the next process's node is unaffected.
"""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

import gunicorn.app.wsgiapp  # noqa: F401
import starlette.applications  # noqa: F401
import uvicorn  # noqa: F401

import dbaccessor.accessor  # noqa: F401
from dbaccessor.member.worker import Worker

if __name__ == "__main__":
    _, file, module, *arguments = sys.argv
    end, step = Path(file), Worker._step

    async def step_or_end(worker: Worker) -> None:
        if end.exists():
            end.unlink()
            raise RuntimeError("only a new process can go on")
        await step(worker)

    Worker._step = step_or_end  # type: ignore[method-assign]
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__")
