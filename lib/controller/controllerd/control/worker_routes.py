"""The table of control.socket requests that are served by workers (docs/reference/control-socket.md)."""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any, Final, Literal

import msgspec

from controller.apiserver import apiserver
from controller.apiserver.apiserver import ApiServer
from controller.apiserver.users import UserStore
from controller.controllerd.control.routes import Route
from controller.domain import application_databases, database_upkeep, domain_schema
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.addresses.spaces import SpaceService
from controller.domain.history import recorder
from controller.domain.history.recorder import Recorder
from controller.domain.machines import provider_tracker
from controller.domain.machines.provider_tracker import ProviderTracker
from controller.domain.machines.service import Machines
from controller.domain.models.model import CONTROLLER
from controller.domain.models.service import Models
from controller.leases import Manager
from controller.plugins.service import Packages
from controller.scheduler import installation
from controller.scheduler import service as jobs
from controller.scheduler.installation import Installation
from controller.scheduler.listing import MAX_LISTED_RUNS
from controller.scheduler.service import Jobs
from controller.unit.database_records import DROP_SECONDS, RESTORE_SECONDS, Change, Credential, Record

# The fields of request bodies. Each has a name, a type, and a default value if the field is optional.
_NAME: Final = ("name", str)
_FILE: Final = ("file", str)
_USER: Final = ("user", str)
_OWNER: Final = ("owner", Annotated[str, msgspec.Meta(min_length=1)])
_CHANGES: Final = ("changes", tuple[Change, ...])
_ACCESS: Final = ("access", Literal["login", "superuser"], "login")
_SETTING: Final = (("key", str), ("value", str))
_MODEL: Final = ("model", str)  # A model's name or uuid.
_OF_MODEL: Final = (*_MODEL, CONTROLLER)  # The model that the machines belong to; by default the controller model.
_NUMBERS: Final = ("numbers", Annotated[tuple[int, ...], msgspec.Meta(min_length=1)])
_ID: Final = ("id", Annotated[str, msgspec.Meta(min_length=1, max_length=64)])
_NAMES: Final = ("names", Annotated[tuple[str, ...], msgspec.Meta(min_length=1)])
_JOB: Final = (("name", Annotated[str, msgspec.Meta(min_length=1)]), (*_MODEL, ""))
_SLOT: Final = ("slot", Annotated[float, msgspec.Meta(gt=0, lt=2e11)] | None, None)  # In seconds since 1970.
_RUNS_LIMIT: Final = ("limit", Annotated[int, msgspec.Meta(ge=1, le=MAX_LISTED_RUNS)], 20)
_RUNS: Final = (*_JOB, ("outcome", str, ""), ("request", str, ""), _RUNS_LIMIT)
_LIMIT: Final = ("limit", Annotated[int, msgspec.Meta(ge=1, le=100_000)], 100)
_EVENTS: Final = (_LIMIT, ("since", str, ""), ("kind", str, ""))
# The caller chooses the uuids of new machines, so that a repeated request adds the same machines, and no others.
_ADD_MACHINES: Final = (("uuids", tuple[str, ...]), ("manual", bool, False), _OF_MODEL)


async def _leases(manager: Manager) -> dict[str, Any]:
    return manager.report()


async def _set_config(config: ControllerConfig, key: str, value: str) -> dict[str, str]:
    await config.set({key: value})
    return {key: value}


ROUTES: Final = (
    Route("GET", "/history", recorder.NAME, Recorder.events, _EVENTS, key="events"),
    Route("GET", "/workers", "packages", Packages.rollout),
    Route("POST", "/workers/install", installation.NAME, Installation.install, (_ID, _FILE), limit_seconds=150.0),
    Route("POST", "/workers/remove", installation.NAME, Installation.remove, (_ID, _NAMES), limit_seconds=150.0),
    Route("GET", "/jobs/packages", installation.NAME, Installation.packages, key="packages"),
    Route("POST", "/jobs", jobs.NAME, Jobs.all, ((*_NAME, ""), (*_MODEL, "")), key="jobs", reads=True),
    Route("POST", "/jobs/pause", jobs.NAME, Jobs.pause, _JOB, key="jobs"),
    Route("POST", "/jobs/resume", jobs.NAME, Jobs.resume, _JOB, key="jobs"),
    Route("POST", "/jobs/run", jobs.NAME, Jobs.request_run, (_ID, *_JOB, _SLOT, ("force", bool, False)), key="jobs"),
    Route("POST", "/jobs/runs", jobs.NAME, Jobs.list_runs, _RUNS, key="runs", reads=True),
    Route("POST", "/jobs/move", jobs.NAME, Jobs.move, (_ID, *_JOB, ("to", str, "")), key="jobs"),
    Route("POST", "/jobs/config", jobs.NAME, Jobs.config, (_NAME, ("changes", dict[str, str], {})), key="settings"),
    Route(
        "POST",
        "/jobs/restore",
        jobs.NAME,
        Jobs.restore,
        (_FILE, ("database", str), ("old_copy", str)),
        limit_seconds=RESTORE_SECONDS,
    ),
    Route("GET", "/leases", "lease-manager", _leases),
    Route("GET", "/models", "models", Models.all, key="models"),
    Route("POST", "/models/add", "models", Models.add, (_NAME, ("uuid", str, ""))),
    Route("POST", "/models/destroy", "models", Models.destroy, (_MODEL,)),
    Route("POST", "/machines", "machines", Machines.with_agents, (_OF_MODEL,), key="machines", reads=True),
    Route(
        "POST",
        "/machines/unknown",
        provider_tracker.NAME,
        ProviderTracker.unknown_instances,
        (_OF_MODEL,),
        key="instances",
        reads=True,
    ),
    Route("POST", "/machines/add", "machines", Machines.add, _ADD_MACHINES, key="machines"),
    Route("POST", "/machines/remove", "machines", Machines.remove, (_NUMBERS, _OF_MODEL), key="machines"),
    Route("POST", "/machines/retry", "machines", Machines.retry, (_NUMBERS, _OF_MODEL), key="machines"),
    Route("POST", "/machines/enrol", "machines", Machines.enrol, (("number", int), _OF_MODEL), key="agent-conf"),
    Route("GET", "/spaces", "spaces", SpaceService.all),
    Route("POST", "/spaces", "spaces", SpaceService.set, (_NAME, ("subnets", tuple[str, ...], ()))),
    Route("POST", "/spaces/remove", "spaces", SpaceService.remove, (_NAME,)),
    Route("GET", "/controller-config", "controller-config", ControllerConfig.all, key="settings"),
    Route("POST", "/controller-config", "controller-config", _set_config, _SETTING, key="settings"),
    Route("GET", "/users", "users", UserStore.listed, key="users"),
    Route("POST", "/users/add", apiserver.NAME, ApiServer.add_user, (_USER, _ACCESS)),
    Route("POST", "/users/disable", "users", UserStore.disable, (_USER,)),
    Route("POST", "/users/enable", "users", partial(UserStore.disable, disabled=False), (_USER,)),
    Route("POST", "/users/remove", "users", UserStore.remove, (_USER,)),
    Route("POST", "/users/add-application", "users", UserStore.add_application, (_USER, ("password", str))),
    Route(
        "POST",
        "/databases/add-application",
        domain_schema.NAME,
        application_databases.add,
        (_NAME, _OWNER),
        key="owner",
    ),
    Route("GET", "/databases/records", domain_schema.NAME, application_databases.listing),
    Route("POST", "/databases/records", domain_schema.NAME, application_databases.update, (_CHANGES,), key="result"),
    Route(
        "POST",
        "/databases/credentials",
        domain_schema.NAME,
        application_databases.set_credentials,
        (("credentials", tuple[Credential, ...]),),
        key="result",
    ),
    Route("GET", "/databases/sizes", domain_schema.NAME, database_upkeep.sizes),
    Route(
        "POST",
        "/databases/restore",
        domain_schema.NAME,
        database_upkeep.restore,
        (_FILE, ("database", str), _NAME, ("confirm", str, "")),
        limit_seconds=RESTORE_SECONDS,
    ),
    Route(
        "POST",
        "/databases/drop",
        domain_schema.NAME,
        database_upkeep.drop,
        (("record", Record),),
        key="result",
        limit_seconds=DROP_SECONDS,
    ),
    Route("GET", "/client-details", apiserver.NAME, ApiServer.client_details),
    Route("POST", "/registration", apiserver.NAME, ApiServer.open_registration, ((*_USER, "admin"),)),
)
