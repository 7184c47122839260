"""A client that skips our client's checks, and a cluster that must survive it (docs/contribute/fault-tests.md).

A scenario is a generator of steps. `sql_stories`, `heavy_stories` and `message_stories` define the scenarios, `client`
runs them, and `run` monitors the members in the meantime.
"""
