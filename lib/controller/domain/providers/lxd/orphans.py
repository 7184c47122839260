"""Deletes containers that a paused controller has created after their model was destroyed.

Such a model has no provisioner any more, whose sweep would find them.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection

from controller.domain.providers.interface import TryAgain
from controller.domain.providers.lxd import tags
from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.provider import LxdProvider
from controller.domain.providers.lxd.tags import Tags

log = logging.getLogger(__name__)


async def sweep(
    project: Project, cluster: str, read_models: Callable[[], Awaitable[Collection[str]]], epoch: Callable[[], str]
) -> None:
    """Delete this cluster's containers whose model is gone. This needs no lease, because a model never comes back."""
    # List before reading the models, because a model's row is written before any of its containers is created.
    own = [found for container in await project.containers() if (found := tags.of_own(container, cluster))]
    models = await read_models() if own else ()
    for orphan in [found for found in own if _is_orphan(found, models, epoch())]:
        log.warning("instance %s belongs to the destroyed model %s: deleting it", orphan.name, orphan.model)
        try:
            await LxdProvider(project, "", cluster, orphan.model).stop(orphan.machine)
        except TryAgain as error:  # Another controller may be deleting it too.
            log.warning("cannot stop instance %s yet: %s", orphan.name, error)


def _is_orphan(container: Tags, models: Collection[str], epoch: str) -> bool:
    # A restore can lose a model that was never destroyed. It also begins an epoch, so older containers stay.
    return container.model not in models and container.epoch == epoch != ""
