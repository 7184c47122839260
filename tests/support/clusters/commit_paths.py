"""Determines which commit path transactions took, from a member's metrics and from the client's log."""

import collections
import contextlib
import http.client
import logging

from prometheus_client.parser import text_string_to_metric_families

LOGGER = "dbaccessor.localtransactions"
_METRICS_PORT = 17667


def read(host):
    """Return how many commits the member at `host` has led, by path. Raises OSError if it does not respond."""
    with contextlib.closing(http.client.HTTPConnection(host, _METRICS_PORT, timeout=10)) as connection:
        try:
            connection.request("GET", "/metrics")
            page = connection.getresponse().read().decode()
        except http.client.HTTPException as error:
            raise ConnectionError(repr(error)) from error
    counts = collections.Counter()
    for family in text_string_to_metric_families(page):
        for sample in family.samples:
            if sample.name == "ha_controller_db_commits_total":
                counts[sample.labels["path"]] += int(sample.value)
    return counts


class Log(logging.Handler):
    """A context manager that collects this process's log messages about local transactions.

    - `reasons`: how often each reason sent a transaction to the leader.
    - `refusals`: warnings that the leader rejected something that the replica had accepted. Each one is a bug.
    """

    def __init__(self):
        super().__init__()
        self.reasons = collections.Counter()
        self.refusals = []

    def __enter__(self):
        logging.getLogger(LOGGER).setLevel(logging.DEBUG)
        logging.getLogger(LOGGER).addHandler(self)
        return self

    def __exit__(self, *_):
        logging.getLogger(LOGGER).removeHandler(self)
        logging.getLogger(LOGGER).setLevel(logging.NOTSET)

    def emit(self, record):
        if record.levelno >= logging.WARNING:
            self.refusals.append(record.getMessage())
        else:
            self.reasons[record.getMessage()] += 1
