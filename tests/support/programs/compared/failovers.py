"""Programs beside a follower, during whose work a member fails."""

from programs.compared import facts
from programs.compared.facts import attempt

_SCHEMA = "CREATE TABLE item (name); CREATE TABLE counter AS SELECT 0 AS n"


def own_member_stops(connect):
    db = connect()
    db.create_function("unused", 1, str.casefold)
    db.executescript(_SCHEMA)
    db.execute("INSERT INTO item VALUES ('before')")
    facts.ask("stop_own_member")
    for moment in ("open", "next"):
        attempt(f"{moment} transaction writes", db.execute, "INSERT INTO item VALUES (?)", [moment])
        attempt(f"{moment} transaction reads", db.execute, "SELECT * FROM item")
        attempt(f"{moment} transaction commits", db.commit)
    facts.ask("start_own_member")


def leader_freezes(connect):
    """This program comes last, because the member stays frozen."""
    db = connect()
    db.executescript(_SCHEMA)
    db.create_function("here", 0, int)
    db.execute("SELECT here() FROM item").fetchall()  # This waits for the replica.
    db.execute("INSERT INTO item VALUES ('before')")
    facts.ask("freeze_leader")
    attempt("next statement", db.execute, "INSERT INTO item VALUES ('after')")
    facts.note("another process can write", facts.ask("raise_counter"))
    attempt("query", db.execute, "SELECT n FROM counter")
    attempt("commit", db.commit)
