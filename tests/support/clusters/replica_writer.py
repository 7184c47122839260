"""Two connections: one whose transactions run on the replica, and one whose transactions run on the leader."""

import secrets
import time

import dbaccessor


def connect(directory, database="main", **options):
    """Return a connection once a transaction has run on the replica.

    The connection defines a SQL function, which makes it wait for a slow replica.
    """
    db = dbaccessor.connect(directory, database=database, **{"autocommit": True, "wait_seconds": 30, **options})
    db.create_function("twice", 1, lambda value: 2 * value)
    db._session._overlays.has_called_functions = True
    wait_for_replica(db)
    return db


def wait_for_replica(db):
    deadline = time.monotonic() + 60
    while True:
        db.execute("BEGIN IMMEDIATE")
        reason = obstacle(db)
        db.execute("ROLLBACK")
        if reason is None:
            return
        assert time.monotonic() < deadline, reason
        time.sleep(0.02)


def obstacle(db):
    """Return why the open transaction runs on the leader, or None while it runs on the replica."""
    work = db._session.transaction.replayable
    return None if work.is_on_replica else work.obstacle


def new_database(members, schema):
    """Return the name of a new database with this schema, and a connection that uses only the leader."""
    name = f"db-{secrets.token_hex(4)}"
    remote = members.connect(database=name, autocommit=True)
    client = remote._session._client
    client.call(lambda: client.databases.create(name))
    remote.executescript(schema)
    return name, remote
