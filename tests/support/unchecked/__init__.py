"""A client without our client's checks, and a cluster that must survive it (docs/contribute/fault-tests.md).

A story is a generator of steps. `sql_stories`, `heavy_stories` and `message_stories` have the stories, `client` plays
them, and `run` watches the members meanwhile.
"""
