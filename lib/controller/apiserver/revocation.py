"""Ends the connections whose login has been revoked, on the controller that serves them.

Every second, each controller compares its open connections with the users, agents and models in the databases. A
connection ends if its login would fail now, or would give other rights. If this controller was removed from the
cluster, all its connections end, so agents go to another controller. Without a quorum the databases cannot change, so
connections stay open.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable

from controller.apiserver import login
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Identity
from controller.apiserver.session import Session
from controller.models.model import DEAD
from dbaccessor import errors, ticks

log = logging.getLogger(__name__)

_LOOK_SECONDS = 1.0
_ANSWER_SECONDS = 3.0

# Returns the identity that the login of a session would give now, or None if it would fail.
_Now = Callable[[Session], Identity | None]


async def follow_membership(domain: Domain, sessions: set[Session]) -> None:
    """End all sessions once this controller is removed from the cluster, because it then has no database."""
    while True:
        await ticks.following_tick(_LOOK_SECONDS)
        if not domain.controller.is_member:
            for session in tuple(sessions):
                session.revoke()


async def follow_rows(domain: Domain, sessions: set[Session]) -> None:
    """End each of `sessions` when its login is revoked. Runs until cancelled."""
    while True:
        await ticks.following_tick(_LOOK_SECONDS)
        # Each model's agents are in the model's own database. Read all these databases at the same time. Otherwise, a
        # database that does not answer would delay the others.
        models = {session.model_uuid if session.identity.is_agent else None for session in sessions}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ANSWER_SECONDS):
                await asyncio.gather(*(_look(domain, sessions, model) for model in models))


async def _look(domain: Domain, sessions: set[Session], model: str | None) -> None:
    try:
        now = await (_users(domain) if model is None else _agents(domain, model))
    except errors.DbAccessorError as error:
        log.debug("cannot check whether logins were revoked: %s", error)
        return
    for session in tuple(sessions):
        concerned = session.model_uuid == model if session.identity.is_agent else model is None
        if concerned and not session.is_valid(now(session)):
            session.revoke()


async def _agents(domain: Domain, model: str) -> _Now:
    hashes = await domain.agents.secret_hashes(model)
    agents = {tag: Identity(tag, secret_hash=kept) for tag, kept in hashes.items()}
    return lambda session: agents.get(session.identity.tag)


async def _users(domain: Domain) -> _Now:
    models = {"", *(model.uuid for model in await domain.models.all() if model.life != DEAD)}
    users = {f"user-{user.name}": login.identity_of(user) for user in await domain.users.users()}
    return lambda session: users.get(session.identity.tag) if session.model_uuid in models else None
