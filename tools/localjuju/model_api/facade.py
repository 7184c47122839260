"""Defines a facade (a table of API methods), and the parameter, result and error types of its methods."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from localjuju.client import ClientError
from localjuju.model_api.runs import Controller, ModelRun

NOT_FOUND = "not found"
NOT_IMPLEMENTED = "not implemented"
UNAUTHORIZED = "unauthorized access"


class APIError(Exception):
    """A request failed. Clients display the message and act on the code."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class Watcher(Protocol):
    """Reports changes, one batch per call."""

    async def next(self) -> dict[str, Any]: ...


class Caller(Protocol):
    """The connection that a request came from. Its model is the one in the connection's URL."""

    controller: Controller

    @property
    def model(self) -> ModelRun: ...

    def add_watcher(self, watcher: Watcher) -> str: ...

    def watcher(self, id: str) -> Watcher: ...

    def remove_watcher(self, id: str) -> None: ...


Params = Mapping[str, Any]
Method = Callable[[Caller, Params], Awaitable[Mapping[str, Any]]]


@dataclass(frozen=True)
class Facade:
    """One version of a facade, as supported by python-libjuju 3.6."""

    name: str
    version: int
    methods: Mapping[str, Method]


async def for_each(items: Iterable[Any] | None, act: Callable[[Any], Awaitable[Mapping[str, Any] | None]]) -> list[Any]:
    """Call `act` on each item and return the results in order. An error for one item does not stop the others."""
    results: list[Any] = []
    for item in items or ():
        try:
            results.append(await act(item) or {})
        except (APIError, ClientError) as error:
            results.append({"error": fault(error)})
    return results


def fault(error: Exception) -> dict[str, str]:
    """Convert an exception to the API's error format."""
    code = error.code if isinstance(error, APIError) else NOT_FOUND if str(error).endswith("not found") else ""
    return {"message": str(error), "code": code}


def untag(tag: str, kind: str) -> str:
    """Return the name in a tag such as `application-web`, `unit-web-0` or `machine-0`. Raises APIError."""
    tag_kind, _, name = tag.partition("-")
    if tag_kind != kind or not name:
        raise APIError(f'"{tag}" is not a valid {kind} tag')
    if kind == "unit":
        application, _, number = name.rpartition("-")
        return f"{application}/{number}"
    return name
