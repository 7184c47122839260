"""Django middleware for local reads: `dbaccessor.frameworks.django.middleware.read_barrier`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.utils.decorators import sync_and_async_middleware

from dbaccessor.client.local_reads import freshness


@sync_and_async_middleware
def read_barrier(get_response: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Let all local reads in an HTTP request share one round trip to the leader."""

    async def respond_async(request: object) -> object:
        with freshness.read_barrier():
            return await get_response(request)

    return respond_async if iscoroutinefunction(get_response) else freshness.read_barrier()(get_response)
