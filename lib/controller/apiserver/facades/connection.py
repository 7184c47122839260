"""The connection-level facades: login (Admin), setting a first password (Registration), pings and watchers."""

from __future__ import annotations

from controller.api import messages
from controller.api.messages import LoginParams, LoginResult, Nothing, RegisterParams, Request, RPCError
from controller.apiserver.facade import Facade, Method, constant
from controller.apiserver.session import Session


def facades() -> tuple[Facade, ...]:
    async def log_in(caller: Session, params: LoginParams) -> LoginResult:
        return await caller.log_in(params)

    async def redirect_info(_: Session, __: Nothing) -> Nothing:
        raise RPCError("not redirected", messages.NOT_FOUND)

    async def register(caller: Session, params: RegisterParams) -> Nothing:
        await caller.logins.register(params, caller.address)
        return Nothing()

    # Wait until the watched data changes; the caller then reads it again. A connection sees only its own watchers.
    async def wait(caller: Session, params: Request) -> Nothing:
        await caller.watcher(params.id).next()
        return Nothing()

    async def stop(caller: Session, params: Request) -> Nothing:
        caller.remove_watcher(params.id)
        return Nothing()

    admin = {"Login": Method(LoginParams, log_in), "RedirectInfo": Method(Nothing, redirect_info)}
    watcher = {"Next": Method(Request, wait, waits=True), "Stop": Method(Request, stop)}
    ping = constant(Nothing())
    return (
        Facade("Admin", 3, admin, before_login=True),
        Facade("Registration", 1, {"Complete": Method(RegisterParams, register)}, before_login=True),
        Facade("NotifyWatcher", 1, watcher, agents=True, users=True),
        Facade("Pinger", 1, {"Ping": ping, "Stop": ping}, agents=True, users=True),
    )
