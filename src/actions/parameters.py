"""Typed parameters of the charm's actions. They are declared in actions.yaml, against which Juju validates them."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass


@dataclass(frozen=True)
class GetCluster:
    json: bool = True


@dataclass(frozen=True)
class GetClientConfig:
    user: str = "admin"


@dataclass(frozen=True)
class AddUser:
    user: str
    superuser: bool = False


@dataclass(frozen=True)
class KnownUser:
    user: str


@dataclass(frozen=True)
class RebuildCluster:
    force: bool = False


@dataclass(frozen=True)
class RestoreBackup:
    file: str
    apply: str = ""
    new_cluster: bool = False
    partial: bool = False


@dataclass(frozen=True)
class HandOverDatabase:
    database: str
    application: str
    request: str = ""


@dataclass(frozen=True)
class RestoreDatabase:
    database: str
    file: str = ""
    at: str = ""
    confirm: str = ""


@dataclass(frozen=True)
class DropDatabase:
    database: str
    confirm: str = ""


@dataclass(frozen=True)
class RecoverCluster:
    apply: str = ""
    directories: str = dataclasses.field(default="", metadata={"alias": "from"})
    salvage: bool = False
    force: bool = False


@dataclass(frozen=True)
class Switchover:
    to: str = ""


@dataclass(frozen=True)
class InstallWorkers:
    file: str


@dataclass(frozen=True)
class RemoveWorkers:
    names: str


@dataclass(frozen=True)
class ListJobs:
    name: str = ""


@dataclass(frozen=True)
class Job:
    name: str
    model: str = ""
    to: str = ""  # Used only by move-job.


@dataclass(frozen=True)
class ListJobRuns:
    name: str
    model: str = ""
    outcome: str = ""
    limit: int = 20


@dataclass(frozen=True)
class RunJob:
    name: str
    model: str = ""
    slot: str = ""
    force: bool = False
    wait: bool = False
    timeout: int = 600
