"""Closes this controller's connections whose login has been revoked.

A connection is closed if its login would now fail or grant different rights. If this controller is removed from the
cluster, all of its connections are closed, so that agents move to another controller. Without a quorum the databases
cannot change, so connections stay open.

Users are checked every second. Agents are stored in their models' databases, and there are too many of those to read
every second. A model's agents are therefore checked when the model's row changes: code that revokes a login increments
a counter in that row. Because that step may fail, one more model is checked each second, in rotation.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection

from controller.apiserver import login
from controller.apiserver.domain import Domain
from controller.apiserver.facade import Identity
from controller.apiserver.session import Session
from controller.domain.models.listing import Watched
from controller.domain.models.model import CONTROLLER, DEAD
from dbaccessor import errors
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

_POLL_SECONDS = 1.0
_TIMEOUT_SECONDS = 3.0
# If more models than this change in one second, the most recent changes are checked first, so that a bulk change does
# not delay a later one.
_MAX_CHANGED_MODELS = 8

# Returns the identity that the login of a session would give now, or None if it would fail.
type _IdentityLookup = Callable[[Session], Identity | None]


async def watch_membership(domain: Domain, sessions: set[Session]) -> None:
    """End all sessions once this controller is removed from the cluster, because it then has no database."""
    while True:
        await ticks.next_tick(_POLL_SECONDS)
        if not domain.controller.is_member:
            for session in tuple(sessions):
                session.revoke()


async def watch_users(domain: Domain, sessions: set[Session]) -> None:
    """End each user's session when its login is revoked. Runs until cancelled."""
    while True:
        await ticks.next_tick(_POLL_SECONDS)
        if users := [session for session in sessions if not session.identity.is_agent]:
            await _revoke_invalid(users, _load_users(domain, {session.model_uuid for session in users} - {""}))


async def watch_agents(domain: Domain, sessions: set[Session]) -> None:
    """End each agent's session when its login is revoked. Runs until cancelled."""
    changes = _ModelChanges()
    # For each model with agents: when their last check began, even if it failed.
    last_checks: dict[str, float] = {}
    while True:
        await ticks.next_tick(_POLL_SECONDS)
        by_model: defaultdict[str, list[Session]] = defaultdict(list)
        for session in sessions:
            if session.identity.is_agent:
                by_model[session.model_uuid].append(session)
        if not by_model:
            continue
        with contextlib.suppress(errors.DbAccessorError):  # `_revoke_invalid` logs the problem.
            changes.take(await domain.models.watched())
        due_models = [
            model for model, agents in by_model.items() if changes.at(model) > min(a.checked_at for a in agents)
        ]
        last_checks = {model: last_checks.get(model, 0.0) for model in by_model}
        models = {
            *sorted(due_models, key=changes.at)[-_MAX_CHANGED_MODELS:],
            min(last_checks, key=last_checks.__getitem__),
        }
        last_checks.update(dict.fromkeys(models, _now()))
        # Read these databases concurrently, so that an unresponsive one does not delay the others.
        await asyncio.gather(*(_revoke_invalid(by_model[model], _load_agents(domain, model)) for model in models))


class _ModelChanges:
    """Remembers when this controller noticed the latest change of each model's row."""

    def __init__(self) -> None:
        self._watched: Watched = {}
        self._changed_at: dict[str, float] = {}
        self._taken_at = 0.0

    def take(self, watched: Watched) -> None:
        if watched is self._watched:
            return
        self._taken_at = now = _now()
        self._changed_at = {
            uuid: self._changed_at[uuid] if e == self._watched.get(uuid) else now for uuid, e in watched.items()
        }
        # An agent that names no model belongs to the controller model.
        self._changed_at[""] = next(
            (self._changed_at[uuid] for uuid, e in watched.items() if e.model.name == CONTROLLER), now
        )
        self._watched = watched

    def at(self, model: str) -> float:
        """Return the time of the model's last change. A model without a row may have been deleted just now."""
        return self._changed_at.get(model, self._taken_at)


async def _revoke_invalid(sessions: Collection[Session], load_lookup: Awaitable[_IdentityLookup]) -> None:
    """Revoke the sessions whose login is no longer valid. `load_lookup` must not have started running yet."""
    started_at = _now()
    identities = {session: session.identity for session in sessions}
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            lookup = await load_lookup
    except (errors.DbAccessorError, TimeoutError) as error:
        log.debug("cannot check whether logins were revoked: %s", error)
        return
    for session, identity in identities.items():
        session.checked_at = started_at
        if not session.is_valid(lookup(session), identity):
            session.revoke()


async def _load_agents(domain: Domain, model: str) -> _IdentityLookup:
    hashes = await domain.agents.secret_hashes(model)

    def lookup(session: Session) -> Identity | None:
        tag = session.identity.tag
        return Identity(tag, secret_hash=hashes[tag]) if tag in hashes else None

    return lookup


async def _load_users(domain: Domain, models: Collection[str]) -> _IdentityLookup:
    deleted_models = set()
    watched = await domain.models.watched() if models else {}
    for uuid in models:
        # `watched` may lack a model that was added a moment ago. So only a fresh read decides that a model is gone.
        if uuid not in watched or watched[uuid].model.life == DEAD:
            model = await domain.models.of(uuid)
            if model is None or model.life == DEAD:
                deleted_models.add(uuid)
    users = {f"user-{user.name}": login.identity_of(user) for user in await domain.users.users()}
    return lambda session: None if session.model_uuid in deleted_models else users.get(session.identity.tag)


def _now() -> float:
    return asyncio.get_running_loop().time()
