"""The engine writes the responses to a confirmed read together, but never holds one back waiting for its client."""

import asyncio
import socket

import pytest

from clusters.dqlite_nodes import DEADLINE_SECONDS
from dbaccessor.dqlite.protocol import calls, pipeline, wire

MEMBERS = wire.encode(calls.MEMBERS)
EMPTY = wire.encode(calls.STILL_LEADS)
NUMBERS = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?)"
QUERY = calls.encode_query("SELECT 1", ())
SLOW_QUERY = calls.encode_query(f"{NUMBERS} SELECT count(*) FROM n", (300_000,))
ENDLESS_QUERY = calls.encode_query(f"{NUMBERS} SELECT count(*) FROM n", (-1,))
FAILING_QUERY = calls.encode_query("SELECT missing", ())


@pytest.fixture
def stream(nodes):
    nodes.found()
    with socket.socket(socket.AF_UNIX) as opened:
        opened.settimeout(DEADLINE_SECONDS)
        opened.connect("\0" + nodes.socket_name(asyncio.run(nodes.wait_for_leader())))
        exchange(opened, wire.HELLO + wire.encode(wire.Request(wire.RequestType.OPEN, ("main", 0, ""))))
        yield opened


def exchange(stream, requests, count=1):
    """Return all responses that have arrived as soon as there are `count`."""
    stream.sendall(requests)
    decoder = wire.Decoder()
    responses = []
    while len(responses) < count:
        data = stream.recv(1 << 16)
        assert data
        decoder.feed(data)
        responses += iter(decoder.next, None)
    return responses


def kinds(responses):
    return " ".join(type(response).__name__ for response in responses)


@pytest.mark.parametrize(
    ("requests", "first_write"),
    [
        ([MEMBERS, SLOW_QUERY], "Members RowsPart"),
        ([MEMBERS, *pipeline.HOLD, SLOW_QUERY, pipeline.RELEASE], "Members Result Result RowsPart Result"),
        ([MEMBERS, FAILING_QUERY, ENDLESS_QUERY], "Members Failure"),
        ([QUERY, EMPTY, ENDLESS_QUERY], "RowsPart Result"),
        ([QUERY, ENDLESS_QUERY], "RowsPart"),
    ],
)
def test_only_related_responses_are_sent_together(stream, requests, first_write):
    assert kinds(exchange(stream, b"".join(requests))) == first_write


def test_no_response_waits_for_the_rest_of_a_request(stream):
    for sent_bytes in range(len(EMPTY)):
        for first, kind in ((MEMBERS, "Members"), (QUERY, "RowsPart")):
            assert kinds(exchange(stream, first + EMPTY[:sent_bytes])) == kind
            assert kinds(exchange(stream, EMPTY[sent_bytes:])) == "Result"


def test_responses_of_any_size_arrive_whole_and_in_order(stream):
    for size in range(0, 3000, 8):
        queries = [calls.encode_query("SELECT ?", (letter * size,)) for letter in "abc"]

        members, *parts = exchange(stream, b"".join([MEMBERS, *queries]), count=4)

        assert len(members.members) == 1
        assert [part.rows for part in parts] == [((letter * size,),) for letter in "abc"]


def test_a_result_of_several_parts_follows_the_members(stream):
    query = calls.encode_query(f"{NUMBERS} SELECT i FROM n", (600,))

    responses = exchange(stream, MEMBERS + query + EMPTY, count=5)

    assert kinds(responses) == "Members RowsPart RowsPart RowsPart Result"
    assert [i for part in responses[1:-1] for (i,) in part.rows] == list(range(1, 601))
