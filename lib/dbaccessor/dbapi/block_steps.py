"""Begins and ends a `transaction` block, so that an exception at any line leaves no part of it committable."""

from __future__ import annotations

from collections.abc import Generator
from typing import Protocol

from dbaccessor.dbapi import exceptions
from dbaccessor.dbapi.transactions import Transactions
from dbaccessor.sql.parameters import Parameters
from dbaccessor.support import interruptions


class _Connection(Protocol):
    """The subset of `dbaccessor.dbapi.Connection` that a block uses."""

    _transactions: Transactions

    @property
    def is_inherited(self) -> bool: ...
    def _run(self, sql: str, parameters: Parameters) -> object: ...
    def _lock_at_next_statement(self) -> None: ...
    def _end(self, verb: str) -> None: ...
    def _abandon(self) -> None: ...


def as_transaction[C: _Connection](connection: C) -> Generator[C]:
    try:
        try:
            connection._lock_at_next_statement()
            yield connection
            connection._end("COMMIT")
        except BaseException:
            connection._end("ROLLBACK")
            raise
    except BaseException:
        connection._abandon()  # A signal handler may have interrupted the rollback.
        raise


def as_savepoint[C: _Connection](connection: C) -> Generator[C]:
    is_released = False
    try:
        connection._run("SAVEPOINT block", ())
        connection._lock_at_next_statement()
        try:
            yield connection
        except BaseException:
            try:
                connection._run("ROLLBACK TO block", ())
                connection._run("RELEASE block", ())
                is_released = True
            except exceptions.Unavailable as error:  # The whole transaction is rolled back.
                interruptions.reraise_if_from_signal(error)
            raise
        connection._run("RELEASE block", ())
        is_released = True
    finally:
        if not is_released and not connection.is_inherited:
            connection._transactions.abort_transaction()  # Otherwise a part of the block could be committed.
