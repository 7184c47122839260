"""The table of one model's workers. On every controller, each model's dependency engine runs this table.

docs/reference/jobs.md describes each worker.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from controller.controllerd.model_workers.manager import ModelWatch
from controller.controllerd.model_workers.undertaker import Undertaker
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.domain_schema import Patched
from controller.domain.machines import agent_files
from controller.domain.machines.compute_provisioner import ComputeProvisioner
from controller.domain.machines.enrolment import Enrolment
from controller.domain.machines.provider_tracker import ProviderTracker
from controller.domain.models.model import DEAD, Model
from controller.domain.models.service import Models
from controller.domain.providers.interface import Provider
from controller.engine import Getter, Manifold, Manifolds, Missing, Offer, gate, lend
from controller.leases import FencedDatabase, Key, Manager, is_responsible, responsibility, singular
from controller.leases.lease import SINGULAR_CONTROLLER
from controller.transactor import until_done


@dataclass(frozen=True)
class ConcurrencyLimits:
    """Limits how many models of one controller create their databases, or inspect their machines, concurrently."""

    creating: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(4))
    looking: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(2))


def key_of(model: Model) -> Key:
    """Return the key of the model's lease. Its holder is responsible for the model."""
    return Key(SINGULAR_CONTROLLER, model.uuid, model.uuid)


def model_manifolds(
    watch: ModelWatch,
    models: Models,
    leases: Manager,
    config: ControllerConfig,
    enrolment: Enrolment,
    providers: ProviderTracker,
    turns: ConcurrencyLimits,
) -> Manifolds:
    """Return one model's manifolds. All models of a controller share `turns`."""
    return {
        "model": lend(watch),
        "models": lend(models),
        "lease-manager": lend(leases),
        "controller-config": lend(config),
        "enrolment": lend(enrolment),
        "provider-tracker": lend(providers),
        "model-database": gate(lambda get: _database(get, turns.creating), ("model", "models")),
        "is-responsible": singular("lease-manager", key_of(watch.model), leases.timing.duration_seconds),
        "undertaker": is_responsible()(Manifold(_undertaker, ("model", "models"))),
        "compute-provisioner": is_responsible()(
            Manifold(
                lambda get: _provisioner(get, turns.looking),
                ("model", "models", "model-database", "provider-tracker", "enrolment"),
            )
        ),
    }


def _undertaker(get: Getter) -> Undertaker:
    return Undertaker(get("model", ModelWatch), get("models", Models), responsibility(get))


def _provisioner(get: Getter, turns: asyncio.Semaphore) -> ComputeProvisioner:
    watch = get("model", ModelWatch)
    database = get("model-database", FencedDatabase)
    providers = get("provider-tracker", ProviderTracker)
    enrolment = get("enrolment", Enrolment)
    held = responsibility(get)
    model = watch.model

    async def find() -> Provider | None:
        return await providers.find(model.uuid, f"controller {held.holder}, token {held.token}")

    return ComputeProvisioner(
        database,
        held.check,
        find,
        lambda machine: agent_files.spec(machine, model.uuid),
        lambda: enrolment.draft(model.uuid),
        watch.machines_changed,
        is_unused=not watch.had_machines,
        turns=turns,
    )


def _database(get: Getter, turns: asyncio.Semaphore) -> Callable[[], Awaitable[Offer]]:
    watch = get("model", ModelWatch)
    models = get("models", Models)

    async def prepare() -> Offer:
        if watch.model.life == DEAD:
            raise Missing("the model is dead")
        create_database = functools.partial(models.make_database, watch.model)
        async with turns:
            waiting_patches = await until_done(create_database)
        return Patched(models.database(watch.model), waiting_patches, create_database)

    return prepare
