"""The UserManager facade: lists the users, and changes the caller's own password."""

from __future__ import annotations

from typing import Any

import msgspec

from controller.api import messages
from controller.api.messages import EntityPasswords, ErrorResults, SomeEntities
from controller.apiserver.domain import Domain
from controller.apiserver.facade import ONLY_SUPERUSERS, Facade, Method
from controller.apiserver.session import Session
from controller.apiserver.users import User


class UserInfoRequest(msgspec.Struct, frozen=True, rename="kebab"):
    """The parameters of UserInfo. Without entities, the response lists all users."""

    entities: SomeEntities | None = None
    include_disabled: bool = False


def facade(domain: Domain) -> Facade:
    """Return the UserManager facade. Users see and change only themselves. Superusers see all users."""

    async def info(caller: Session, params: UserInfoRequest) -> dict[str, Any]:
        users_by_tag = {
            f"user-{u.name}": u for u in await domain.users.users() if params.include_disabled or not u.disabled
        }
        tags = [e.tag for e in params.entities or ()] or list(users_by_tag)
        return {"results": [_info(users_by_tag.get(tag), tag, caller) for tag in tags]}

    async def set_password(caller: Session, params: EntityPasswords) -> ErrorResults:
        name = caller.identity.tag.removeprefix("user-")
        return await caller.change_password(
            params,
            lambda password: caller.logins.hashed(password, caller.address),
            lambda new, old: domain.users.set_password_hash(name, new, instead_of=old),
        )

    methods = {"UserInfo": Method(UserInfoRequest, info), "SetPassword": Method(EntityPasswords, set_password)}
    return Facade("UserManager", 3, methods, users=True)


def _info(user: User | None, tag: str, caller: Session) -> dict[str, Any]:
    if tag != caller.identity.tag and not caller.identity.is_superuser:
        return {"error": {"message": f"permission denied: {ONLY_SUPERUSERS}", "code": messages.UNAUTHORIZED}}
    if user is None:
        return {"error": {"message": f"{tag} not found", "code": messages.NOT_FOUND}}
    return {
        "result": {
            "username": user.name,
            "display-name": user.display_name,
            "access": user.access,
            "created-by": "admin",
            "date-created": user.created,
            "disabled": user.disabled,
        }
    }
