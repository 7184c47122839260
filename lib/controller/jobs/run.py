"""The argument of a job's function. Each call gets a new `Run`, with the job's settings, database and logger."""

from __future__ import annotations

import contextlib
import datetime
import functools
import logging
import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from controller.jobs.async_database import AsyncDatabase
    from controller.jobs.connection import JobConnection, JobSession

Outcome = Literal["succeeded", "failed", "interrupted"]

# The warning that Python issues if a job calls a `run.async_db` method without `await`.
_NEVER_AWAITED: Final = r"coroutine '_Statements\.(\w+)' was never awaited"


class Run:
    """One run of a job.

    - `settings` has the declared settings and secrets.
    - `slot` is the time for which the run was scheduled, in UTC. It is None after `run-job` without `--slot`, and
      for a job without a schedule.
    - `attempt` counts the runs for this slot, from 1.
    - `previous` says how the run before this one ended. It is None for the first run.
    - `controller` is the id of the controller. `model` is the model's name, None unless the job runs for each model.
    """

    def __init__(
        self,
        name: str,
        settings: Mapping[str, Any],
        open_session: Callable[[], JobSession],
        *,
        slot: datetime.datetime | None,
        previous: Outcome | None,
        controller: str,
        model: str | None,
        attempt: int = 1,
    ) -> None:
        self.name = name
        self.settings = settings
        self.log = logging.getLogger(name)
        self.slot = slot
        self.attempt = attempt
        self.previous = previous
        self.controller = controller
        self.model = model
        self._open_session = open_session
        self._uncommitted: set[object] = set()

    @functools.cached_property
    def db(self) -> JobConnection:
        """A DB-API connection to the job's database. It commits each statement, or each block of `with run.db:`."""
        return self.connect(autocommit=True)

    @functools.cached_property
    def async_db(self) -> AsyncDatabase:
        """The same database, for coroutines."""
        from controller.jobs.async_database import AsyncDatabase

        return AsyncDatabase(lambda: self.connect(autocommit=True))

    def connect(self, *, autocommit: bool = False) -> JobConnection:
        """Return another DB-API connection, for a thread or a library. As in sqlite3, writes wait for `commit`."""
        from controller.jobs.connection import JobConnection

        session = self._open_session()
        session.uncommitted = self._uncommitted
        return JobConnection(session, autocommit=autocommit)

    @contextlib.contextmanager
    def checking_writes(self) -> Iterator[Callable[[], bool]]:
        """Raise RuntimeError after the block if it has forgotten an `await` or a `commit`. The runner calls this.

        The block gets a function that returns whether all writes so far are committed.
        """
        show_warning = warnings.showwarning
        unawaited_methods: list[str] = []

        def record_and_show(message: Warning | str, *arguments: Any, **options: Any) -> None:
            unawaited_methods.extend(re.findall(_NEVER_AWAITED, str(message)))
            show_warning(message, *arguments, **options)

        def has_committed_all() -> bool:
            return not unawaited_methods and not self._uncommitted

        with warnings.catch_warnings():
            warnings.filterwarnings("always", message=_NEVER_AWAITED, category=RuntimeWarning)
            warnings.showwarning = record_and_show
            yield has_committed_all
        if unawaited_methods:
            raise RuntimeError(
                f"the job called async_db.{unawaited_methods[0]} without `await`, so the call did not run"
            )
        if self._uncommitted:
            raise RuntimeError("the job returned without calling commit(), so its last writes were rolled back")
