"""Ends the connections whose login has been revoked, on the controller that serves them.

A connection ends if its login would fail now, or would give other rights. If this controller was removed from the
cluster, all its connections end, so agents go to another controller. Without a quorum the databases cannot change, so
connections stay open.

Users are checked every second. Agents are in their models' own databases, and there are too many of these to read each
every second. So a model's agents are checked after the model's row has changed: code that revokes a login raises a
counter in this row. That step may fail, so each second one more model is checked, in turn.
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
_ANSWER_SECONDS = 3.0
# If more models change in a second, the latest changes come first. So a mass change does not delay a later, single one.
_CHANGED_AT_ONCE = 8

# Returns the identity that the login of a session would give now, or None if it would fail.
_Now = Callable[[Session], Identity | None]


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
            await _check(users, _users(domain, {session.model_uuid for session in users} - {""}))


async def watch_agents(domain: Domain, sessions: set[Session]) -> None:
    """End each agent's session when its login is revoked. Runs until cancelled."""
    changes = _Changes()
    # For each model with agents: when their last check began, even if it failed.
    tried: dict[str, float] = {}
    while True:
        await ticks.next_tick(_POLL_SECONDS)
        by_model: defaultdict[str, list[Session]] = defaultdict(list)
        for session in sessions:
            if session.identity.is_agent:
                by_model[session.model_uuid].append(session)
        if not by_model:
            continue
        with contextlib.suppress(errors.DbAccessorError):  # `_check` logs the problem.
            changes.take(await domain.models.watched())
        due = [model for model, agents in by_model.items() if changes.at(model) > min(a.checked_at for a in agents)]
        tried = {model: tried.get(model, 0.0) for model in by_model}
        models = {*sorted(due, key=changes.at)[-_CHANGED_AT_ONCE:], min(tried, key=tried.__getitem__)}
        tried.update(dict.fromkeys(models, _now()))
        # Read these databases at the same time. Otherwise, one that does not answer would delay the others.
        await asyncio.gather(*(_check(by_model[model], _agents(domain, model)) for model in models))


class _Changes:
    """Remembers when this controller noticed the latest change of each model's row."""

    def __init__(self) -> None:
        self._watched: Watched = {}
        self._at: dict[str, float] = {}
        self._taken_at = 0.0

    def take(self, watched: Watched) -> None:
        if watched is self._watched:
            return
        self._taken_at = now = _now()
        self._at = {uuid: self._at[uuid] if e == self._watched.get(uuid) else now for uuid, e in watched.items()}
        # An agent that names no model belongs to the controllers' own.
        self._at[""] = next((self._at[uuid] for uuid, e in watched.items() if e.model.name == CONTROLLER), now)
        self._watched = watched

    def at(self, model: str) -> float:
        """Return the time of the model's last change. A model without a row may have been deleted just now."""
        return self._at.get(model, self._taken_at)


async def _check(sessions: Collection[Session], reading: Awaitable[_Now]) -> None:
    """End those of `sessions` whose login is not valid according to `reading`, which must not have begun yet."""
    began = _now()
    before = {session: session.identity for session in sessions}
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            current = await reading
    except (errors.DbAccessorError, TimeoutError) as error:
        log.debug("cannot check whether logins were revoked: %s", error)
        return
    for session, identity in before.items():
        session.checked_at = began
        if not session.is_valid(current(session), identity):
            session.revoke()


async def _agents(domain: Domain, model: str) -> _Now:
    hashes = await domain.agents.secret_hashes(model)

    def now(session: Session) -> Identity | None:
        tag = session.identity.tag
        return Identity(tag, secret_hash=hashes[tag]) if tag in hashes else None

    return now


async def _users(domain: Domain, models: Collection[str]) -> _Now:
    gone = set()
    watched = await domain.models.watched() if models else {}
    for uuid in models:
        # `watched` may lack a model that was added a moment ago. So only a fresh read decides that a model is gone.
        if uuid not in watched or watched[uuid].model.life == DEAD:
            found = await domain.models.of(uuid)
            if found is None or found.life == DEAD:
                gone.add(uuid)
    users = {f"user-{user.name}": login.identity_of(user) for user in await domain.users.users()}
    return lambda session: None if session.model_uuid in gone else users.get(session.identity.tag)


def _now() -> float:
    return asyncio.get_running_loop().time()
