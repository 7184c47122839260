"""The `job` decorator, which validates its arguments and attaches them to a function as the job's `Definition`."""

from __future__ import annotations

import datetime
import functools
import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, overload

from controller.jobs.definition import DEFAULT_MEMORY_MIB, DEFAULT_RETRY_DELAY_SECONDS, Definition, Setting
from controller.jobs.run import Run

Duration = float | datetime.timedelta
Function = Callable[[Run], object] | Callable[[], object]

_DEFAULT_TIMEOUT_SECONDS: Final = 3600.0
_PATCH_FILE: Final = re.compile(r"[^.].*\.sql(\.txt)?", re.IGNORECASE)


class Job:
    """A function that was decorated with `job`, and its definition. Calling the job calls the function."""

    def __init__(self, function: Callable[..., Any], definition: Definition) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("a job cannot be a generator: calling it would not run its code")
        signature = inspect.signature(function)
        self._takes_run = bool(signature.parameters)
        if self._takes_run and not _accepts_one_argument(signature):
            raise TypeError(f"a job must take one argument (the run) or none, but this one takes {signature}")
        functools.update_wrapper(self, function)
        self.function = function
        self.definition = definition

    def __call__(self, *arguments: Any, **options: Any) -> Any:
        return self.function(*arguments, **options)

    def call(self, run: Run) -> object:
        """Call the function, with `run` if it takes an argument. The caller must await an awaitable result."""
        if self._takes_run:
            return self.function(run)
        return self.function()


@overload
def job(function: Function, /) -> Job: ...


@overload
def job(
    *,
    every: Duration | None = None,
    cron: str | None = None,
    timezone: str | datetime.tzinfo = "UTC",
    per_model: bool = False,
    schema: str | Sequence[str] | Path = (),
    settings: Mapping[str, Setting | None] | None = None,
    secrets: Sequence[str] = (),
    timeout: Duration | None = None,
    memory_mib: int = DEFAULT_MEMORY_MIB,
    retries: int = 0,
    retry_delay: Duration = DEFAULT_RETRY_DELAY_SECONDS,
) -> Callable[[Function], Job]: ...


def job(
    function: Function | None = None,
    /,
    *,
    every: Duration | None = None,
    cron: str | None = None,
    timezone: str | datetime.tzinfo = "UTC",
    per_model: bool = False,
    schema: str | Sequence[str] | Path = (),
    settings: Mapping[str, Setting | None] | None = None,
    secrets: Sequence[str] = (),
    timeout: Duration | None = None,
    memory_mib: int = DEFAULT_MEMORY_MIB,
    retries: int = 0,
    retry_delay: Duration = DEFAULT_RETRY_DELAY_SECONDS,
) -> Job | Callable[[Function], Job]:
    """Make a function, plain or async, a job. docs/reference/jobs.md describes the arguments.

    Without `every` and `cron`, the job runs all the time. Raises ValueError and TypeError.
    """
    if function is not None and not callable(function):
        raise TypeError("`job` takes only keyword arguments, as in @job(every=60)")
    every_seconds = _to_seconds("every", every)
    timeout_seconds = _to_seconds("timeout", timeout)
    if every_seconds is not None and not every_seconds.is_integer():
        raise ValueError("`every` must be a whole number of seconds")
    if timeout is None and (every is not None or cron is not None):
        timeout_seconds = _DEFAULT_TIMEOUT_SECONDS
    if settings is not None and not isinstance(settings, Mapping):
        raise TypeError('`settings` must map each name to its default, as in {"url": None, "limit": 10}')
    definition = Definition(
        every_seconds=None if every_seconds is None else int(every_seconds),
        cron=cron,
        timezone=str(timezone),
        per_model=per_model,
        patches=_read_patches(schema),
        settings=dict(settings or {}),
        secrets=(secrets,) if isinstance(secrets, str) else tuple(secrets),
        timeout_seconds=timeout_seconds,
        memory_mib=memory_mib,
        retries=retries,
        retry_delay_seconds=_to_seconds("retry_delay", retry_delay) or 0.0,
    )
    if function is not None:  # The decorator was written without parentheses.
        return Job(function, definition)
    return functools.partial(Job, definition=definition)


def _accepts_one_argument(signature: inspect.Signature) -> bool:
    try:
        signature.bind(None)
    except TypeError:
        return False
    return True


def _to_seconds(argument_name: str, duration: object) -> float | None:
    if duration is None:
        return None
    if isinstance(duration, datetime.timedelta):
        return duration.total_seconds()
    if not isinstance(duration, int | float):
        raise TypeError(f"`{argument_name}` must be a number of seconds or a timedelta")
    return float(duration)


def _read_patches(schema: str | Sequence[str] | Path) -> tuple[tuple[str, str], ...]:
    """Return the file name and SQL of each patch. A patch given as a string gets a numbered name."""
    if isinstance(schema, Path):
        from dbaccessor.support.text import reader

        files = sorted(file for file in schema.glob("*") if _PATCH_FILE.fullmatch(file.name))
        if not files:
            raise ValueError(
                f"{schema} contains no NNNN-description.sql files: check that the directory is included in the wheel"
            )
        return tuple((file.name, reader.read(file)) for file in files)
    texts = [schema] if isinstance(schema, str) else list(schema)
    if not all(isinstance(text, str) for text in texts):
        raise TypeError(
            "`schema` must be a list of SQL strings, or the Path of a directory of NNNN-description.sql files"
        )
    return tuple((f"{number:04}-patch.sql", text) for number, text in enumerate(texts, start=1))
