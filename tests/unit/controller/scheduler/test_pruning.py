"""The job-pruner deletes a job's database only if the operator has destroyed its model."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from controller.domain.models import store as model_store
from controller.scheduler import store
from controller.scheduler.pruning import JobPruner
from controller.scheduler.records import JobId, Record
from dbaccessor import errors
from fakes import sqlite_database

UUID = "5f0c14df-0000-4000-8000-0123456789ab"
JOB = JobId("census", UUID)


@pytest.fixture
def controller():
    database = sqlite_database.SqliteDatabase(*sqlite_database.CONTROLLER)
    database.sqlite.execute("CREATE TABLE IF NOT EXISTS fence (name TEXT)")
    yield database
    database.sqlite.close()


def write(database, change):
    return asyncio.run(database.run(change))


def prune(database):
    """Run one pass of the pruner, and return the databases that it has deleted."""
    deleted = []

    async def delete(name):
        deleted.append(name)

    held = SimpleNamespace(fenced=lambda unfenced: unfenced)
    databases = SimpleNamespace(database=lambda _: database, abandon_replacement=AsyncMock(), delete=delete)
    asyncio.run(JobPruner(held, databases).poll())
    return deleted


def test_database_of_a_job_is_deleted_only_when_its_model_is_destroyed(controller):
    write(controller, lambda tx: model_store.add(tx, UUID, "shop", "admin"))
    write(controller, lambda tx: store.change_record(tx, JOB, Record.pause))
    write(controller, lambda tx: model_store.begin_to_destroy(tx, UUID))
    assert prune(controller) == []

    write(controller, lambda tx: model_store.mark_dead(tx, UUID))
    write(controller, lambda tx: model_store.delete(tx, UUID))

    assert prune(controller) == [JOB.database]
    assert prune(controller) == []


def test_late_write_for_a_model_that_a_restored_backup_lacks_deletes_no_database(controller):
    with pytest.raises(errors.Refused, match=UUID):
        write(controller, lambda tx: store.change_record(tx, JOB, Record.pause))

    assert prune(controller) == []
