"""Generous timeouts for tests that use real sockets but are not about timeouts."""

import dataclasses

from dbaccessor import timing

# On a busy machine, a first TLS handshake can take longer than the product allows.
PATIENT = dataclasses.replace(
    timing.for_latency(), ask_seconds=20, reach_seconds=20, connect_seconds=20, connect_tls_seconds=20
)
