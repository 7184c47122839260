"""Django's middleware for local reads: `dbaccessor.frameworks.django.middleware.one_proof`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.utils.decorators import sync_and_async_middleware

from dbaccessor.client.local_reads import levels


@sync_and_async_middleware
def one_proof(get_response: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Let the local reads of each request share one question to the leader."""

    async def respond_async(request: object) -> object:
        with levels.one_proof():
            return await get_response(request)

    return respond_async if iscoroutinefunction(get_response) else levels.one_proof()(get_response)
