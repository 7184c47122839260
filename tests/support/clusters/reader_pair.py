"""Two connections to one database, for comparing local reads with those of the leader."""

import secrets
import time

import dbaccessor


class Pair:
    """A new database, with a connection that reads locally, and one that uses only the leader."""

    def __init__(self, members, answers):
        self.name = f"db-{secrets.token_hex(4)}"
        self.arguments = {"directory": str(members.directory), "database": self.name, "local_reads": True}
        self.remote = members.connect(database=self.name, autocommit=True)
        client = self.remote._session._client
        client.call(lambda: client.databases.create(self.name))
        self.remote.execute("CREATE TABLE t AS SELECT 0 AS a")
        self._answers = answers
        self.local = self.connect()

    def connect(self, **options):
        db = dbaccessor.connect(**self.arguments, autocommit=True, **options)
        self.until_local(lambda: db.execute("SELECT a FROM t").fetchall())
        return db

    def until_local(self, call):
        """Repeat the call until the replica serves it, and return that result."""
        deadline = time.monotonic() + 60
        while True:
            self._answers.clear()
            result = call()
            if self._answers:
                return result
            assert time.monotonic() < deadline, "no read is local"
            time.sleep(0.02)

    def value(self, db=None):
        return (db or self.local).execute("SELECT a FROM t").scalar()
