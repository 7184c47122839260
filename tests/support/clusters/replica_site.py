"""The database for the tests of transactions on the replica."""

from clusters import replica_writer

SCHEMA = """
CREATE TABLE page (id INTEGER PRIMARY KEY, title TEXT UNIQUE, views DEFAULT 0, shout AS (upper(title)));
CREATE TABLE tag (page REFERENCES page ON DELETE CASCADE, name, weight REAL, PRIMARY KEY (name, page)) WITHOUT ROWID;
CREATE TABLE link (target REFERENCES page DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE history (page, title);
CREATE TRIGGER remember AFTER UPDATE OF title ON page BEGIN INSERT INTO history VALUES (old.id, old.title); END;
CREATE TABLE made_up (id INTEGER PRIMARY KEY, at DEFAULT CURRENT_TIMESTAMP, token DEFAULT (random()));
CREATE TABLE raffle (name);
CREATE TRIGGER draw AFTER INSERT ON raffle BEGIN INSERT INTO history VALUES (0, hex(randomblob(8))); END;
CREATE VIEW lucky AS SELECT random() AS number;
CREATE TABLE crowded (id INTEGER PRIMARY KEY);
INSERT INTO crowded VALUES (9223372036854775807);
CREATE VIRTUAL TABLE search USING fts5(body);
CREATE TABLE post (id INTEGER PRIMARY KEY, body TEXT UNIQUE);
CREATE TRIGGER indexed AFTER INSERT ON post BEGIN INSERT INTO search (rowid, body) VALUES (new.id, new.body); END;
CREATE VIRTUAL TABLE area USING rtree(id, low, high);
CREATE TABLE typed (n INTEGER) STRICT;
CREATE TABLE guarded (n);
CREATE TRIGGER guard AFTER INSERT ON guarded WHEN new.n < 0 BEGIN SELECT raise(FAIL, 'negative'); END;
INSERT INTO page (title) VALUES ('home');
"""
TABLES = ("page", "tag", "link", "history", "made_up", "raffle", "crowded", "search", "post", "typed", "guarded")
ADD = "INSERT INTO page (title) VALUES (?)"
COUNT_TO = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {})"


class Site:
    """A database with two connections: `db` on a follower's machine, and `remote` without a local member."""

    def __init__(self, members):
        self.leader = members.leader()
        self.directory = members.root / str((self.leader + 1) % 3)
        self.name, self.remote = replica_writer.new_database(members, SCHEMA)
        self.db = self.connect(foreign_keys=True)

    def connect(self, **options):
        return replica_writer.connect(self.directory, self.name, **options)

    def titles(self):
        return [title for (title,) in self.remote.execute("SELECT title FROM page ORDER BY id")]


def content(db):
    return {table: db.execute(f"SELECT * FROM {table}").fetchall() for table in TABLES}
