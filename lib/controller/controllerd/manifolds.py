"""The table of controllerd's workers. docs/reference/jobs.md describes each worker."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from controller import leases, node
from controller.apiserver import apiserver
from controller.apiserver.apiserver import ApiServer
from controller.apiserver.pages import Sources
from controller.apiserver.users import UserStore
from controller.controllerd import health, metrics_server
from controller.controllerd.control.routes import Sockets
from controller.controllerd.metrics_server import MetricsServer
from controller.controllerd.model_workers import manifolds as model_manifolds
from controller.controllerd.model_workers.manager import ModelWatch, ModelWorkerManager
from controller.controllerd.notifier import Notifier
from controller.domain import domain_schema
from controller.domain.addresses import reporter
from controller.domain.addresses.controller_config import ControllerConfig
from controller.domain.addresses.reporter import AddressReporter
from controller.domain.addresses.setter import AddressSetter
from controller.domain.addresses.space_updater import SpaceUpdater
from controller.domain.addresses.spaces import SpaceService
from controller.domain.history import recorder
from controller.domain.machines import agent_census, provider_tracker
from controller.domain.machines.agent_census import AgentCensus
from controller.domain.machines.enrolment import Enrolment
from controller.domain.machines.provider_tracker import ProviderTracker
from controller.domain.machines.service import Machines
from controller.domain.models.model import Model
from controller.domain.models.service import Models
from controller.domain.presence.expiry import PresenceExpiry
from controller.domain.pruner import Pruner
from controller.engine import Getter, Manifold, Manifolds, Missing, Worker, offer
from controller.leases import FencedDatabase, Key, Manager
from controller.leases import store as lease_store
from controller.leases import timing as lease_timing
from controller.leases.lease import SINGULAR_CONTROLLER
from controller.leases.store import LeaseStore
from controller.node import Databases, Node
from controller.plugins import installer
from controller.plugins.admission import Admission
from controller.plugins.folder import Folder
from controller.plugins.loader import Plugins
from controller.plugins.service import Packages
from controller.plugins.store import RolloutStore
from controller.scheduler import installation, pruning
from controller.scheduler import manager as job_manager
from controller.scheduler import service as job_service
from controller.scheduler.launcher import Launcher
from controller.scheduler.manager import JobManager
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.conf import ControllerConf

SOCKETS = "sockets"
LEASES = "lease-manager"
PRIMARY = "is-primary-controller"

# Makes a manifold run on one controller only: the primary one, which holds the cluster's own lease.
once = leases.is_responsible(PRIMARY)


def controller_manifolds(
    own: Node,
    control_sockets: Sockets,
    notifier: Notifier,
    pages: Sources,
    model_plugins: Plugins,
    on_model_start: Callable[[str], None],
) -> Manifolds:
    """Return controllerd's manifolds. `own` (the node), `control_sockets` and `notifier` are existing workers."""
    return {
        SOCKETS: Manifold(lambda _: control_sockets, filter=node.as_fatal),
        "notifier": Manifold(lambda _: notifier),
        metrics_server.NAME: Manifold(lambda _: MetricsServer(lambda: own.worker.conf, pages.metrics)),
        node.NAME: own.manifold(SOCKETS),
        domain_schema.NAME: domain_schema.manifold(node.NAME),
        "models": offer(lambda get: Models(get(domain_schema.NAME, Databases)), (domain_schema.NAME,)),
        "controller-config": offer(lambda get: ControllerConfig(_database(get)), (domain_schema.NAME,)),
        "spaces": offer(lambda get: SpaceService(_database(get)), (domain_schema.NAME,)),
        "users": offer(lambda get: UserStore(_database(get)), (domain_schema.NAME,)),
        "enrolment": offer(
            lambda get: Enrolment(get(domain_schema.NAME, Databases), own.state_dir, lambda: own.worker.conf),
            (domain_schema.NAME,),
        ),
        "machines": offer(
            lambda get: Machines(get("models", Models), get("enrolment", Enrolment)), ("models", "enrolment")
        ),
        provider_tracker.NAME: Manifold(
            lambda get: _provider_tracker(get, own), (domain_schema.NAME, "controller-config")
        ),
        LEASES: Manifold(lambda get: _lease_manager(get, own.worker.conf), (domain_schema.NAME,)),
        PRIMARY: Manifold(_is_primary, (LEASES, domain_schema.NAME)),
        apiserver.NAME: Manifold(lambda get: _api_server(get, own, pages), (domain_schema.NAME, "models")),
        "address-reporter": Manifold(lambda get: _address_reporter(get, own), (domain_schema.NAME,)),
        "space-keeper": once(Manifold(lambda get: _space_updater(get, own), (domain_schema.NAME,))),
        "api-address-setter": once(Manifold(lambda get: _address_setter(get, own), (domain_schema.NAME,))),
        "presence-expiry": once(Manifold(_presence_expiry, (domain_schema.NAME,))),
        agent_census.NAME: once(Manifold(_agent_census, (domain_schema.NAME, "models"))),
        "model-worker-manager": Manifold(
            lambda get: _model_worker_manager(get, model_plugins, on_model_start),
            ("models", LEASES, "controller-config", "enrolment", provider_tracker.NAME),
        ),
        "pruner": once(Manifold(_pruner, ("models", LEASES))),
    }


def operating_manifolds(
    own: Node,
    code: str,
    workers: health.Health,
    folder: Folder,
    admission: Admission,
    drain: Callable[[], Awaitable[str | None]],
    restart: Callable[[], None],
) -> Manifolds:
    """Return the manifolds behind `hactl status`, `history` and `install-workers`. `code` is the charm's digest."""

    def record(get: Getter) -> Worker:
        controller_id = get(domain_schema.NAME, Databases).identity.controller_id
        return recorder.Recorder(_database(get), own.state_dir, controller_id, code, own.worker.status)

    def install(get: Getter) -> Worker:
        return installer.Installer(
            store=RolloutStore(_database(get)),
            folder=folder,
            admission=admission,
            health=workers,
            state_dir=own.state_dir,
            controller_id=get(domain_schema.NAME, Databases).identity.controller_id,
            status=own.worker.status,
            drain=drain,
            restart=restart,
        )

    return {
        health.NAME: Manifold(lambda _: workers),
        recorder.NAME: Manifold(record, (domain_schema.NAME,)),
        "packages": offer(lambda get: Packages(RolloutStore(_database(get)), folder), (domain_schema.NAME,)),
        installer.NAME: Manifold(install, (domain_schema.NAME,)),
    }


def job_manifolds(own: Node, launcher: Launcher) -> Manifolds:
    """Return the manifolds that install, run and control jobs."""

    def install(get: Getter) -> installation.Installation:
        return installation.Installation(get("packages", Packages), get(domain_schema.NAME, Databases), launcher)

    def manage(get: Getter) -> Worker:
        return JobManager(get("models", Models), get(LEASES, Manager), launcher, own.state_dir, own.worker.status)

    def prune(get: Getter) -> Worker:
        return pruning.JobPruner(leases.responsibility(get, PRIMARY), get(domain_schema.NAME, Databases))

    return {
        installation.NAME: offer(install, ("packages", domain_schema.NAME)),
        job_manager.NAME: Manifold(manage, ("models", LEASES)),
        job_service.NAME: offer(lambda get: job_service.Jobs(get(job_manager.NAME, JobManager)), (job_manager.NAME,)),
        pruning.NAME: once(Manifold(prune, (domain_schema.NAME,))),
    }


def _database(get: Getter) -> Database:
    return get(domain_schema.NAME, Databases).database(CONTROLLER)


def _fenced(get: Getter) -> FencedDatabase:
    """Return the controller database, wrapped so that it is usable only while this controller is the primary."""
    return leases.responsibility(get, PRIMARY).fenced(_database(get))


def _lease_manager(get: Getter, conf: ControllerConf | None) -> Manager:
    databases = get(domain_schema.NAME, Databases)
    settings = () if conf is None else (conf.network_latency_ms, conf.lease_seconds)
    return Manager(
        LeaseStore(databases.permanent(lease_store.DATABASE)),
        databases.identity.controller_id,
        lambda: databases.epoch,
        timing=lease_timing.for_latency(*settings),
        prepare=lambda: databases.create(lease_store.DATABASE, lease_store.patches()),
    )


def _is_primary(get: Getter) -> Worker:
    uuid = get(domain_schema.NAME, Databases).identity.cluster_uuid
    seconds = get(LEASES, Manager).timing.duration_seconds
    return leases.singular(LEASES, Key(SINGULAR_CONTROLLER, uuid, uuid), seconds).start(get)


def _api_server(get: Getter, local_node: Node, pages: Sources) -> ApiServer:
    databases = get(domain_schema.NAME, Databases)
    models = get("models", Models)
    return ApiServer(
        local_node.state_dir, lambda: local_node.worker.conf, databases, models, pages, local_node.worker.charm_hooks
    )


def _address_reporter(get: Getter, local_node: Node) -> AddressReporter:
    controller_id = get(domain_schema.NAME, Databases).identity.controller_id
    return AddressReporter(_database(get), controller_id, lambda: reporter.local_endpoints(local_node.worker.conf))


def _address_setter(get: Getter, local_node: Node) -> AddressSetter:
    conf = local_node.worker.conf
    if conf is None:
        raise Missing("controller.conf does not exist yet")
    return AddressSetter(_fenced(get), conf.api_port)


def _space_updater(get: Getter, local_node: Node) -> SpaceUpdater:
    return SpaceUpdater(_fenced(get), lambda: local_node.worker.conf)


def _provider_tracker(get: Getter, local_node: Node) -> ProviderTracker:
    config = get("controller-config", ControllerConfig)
    return ProviderTracker(local_node.state_dir, get(domain_schema.NAME, Databases), config)


def _presence_expiry(get: Getter) -> PresenceExpiry:
    return PresenceExpiry(_fenced(get))


def _agent_census(get: Getter) -> AgentCensus:
    return AgentCensus(_fenced(get), get("models", Models))


def _model_worker_manager(get: Getter, plugins: Plugins, on_start: Callable[[str], None]) -> ModelWorkerManager:
    models = get("models", Models)
    manager = get(LEASES, Manager)
    limits = model_manifolds.ConcurrencyLimits()
    config = get("controller-config", ControllerConfig)
    enrolment = get("enrolment", Enrolment)
    providers = get(provider_tracker.NAME, ProviderTracker)

    def table(watch: ModelWatch) -> Manifolds:
        builtin = model_manifolds.model_manifolds(watch, models, manager, config, enrolment, providers, limits)
        return plugins.merge(builtin, watch.model)

    async def on_model_deleted(model: Model) -> None:
        try:
            # The model's `is-responsible` worker may have claimed the lease just before it was stopped, so release the
            # lease. If the outcome of the claim is unknown, the lease manager frees the lease later.
            await manager.revoke(model_manifolds.key_of(model))
        finally:
            models.databases.forget(model.database)

    return ModelWorkerManager(models, table, on_model_deleted, on_start, plugins.report)


def _pruner(get: Getter) -> Pruner:
    return Pruner(leases.responsibility(get, PRIMARY), get("models", Models), get(LEASES, Manager))
