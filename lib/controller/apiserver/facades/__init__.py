"""The API server's facades. Each module covers one subject, and uses part of `controller.apiserver.domain`."""

from __future__ import annotations

from controller.api import quorum
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Facades
from controller.apiserver.facades import agent, connection, controller, model_manager, user_manager

__all__ = ["build"]


def build(domain: Domain, status: quorum.AskStatus) -> Facades:
    return Facades(
        *connection.facades(),
        *agent.facades(domain),
        *controller.facades(domain, status),
        *model_manager.facades(domain),
        user_manager.facade(domain),
    )
