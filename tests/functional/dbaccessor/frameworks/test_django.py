"""Django's backend on one real member. `tox -e conformance` runs Django's own suites."""

import json
import subprocess
import sys

import pytest

from clusters.embedded_members import Members
from plugins import member_processes

# Django is configured once for each process.
SET_UP = """
import json, os, sqlite3, sys
sqlite3.dbapi2.sqlite_version_info = (3, 99, 0)
import django
from django.conf import settings
options = {"timeout": 20, "transaction_mode": "immediate", **json.loads(sys.argv[1])}
options["init_command"] = "PRAGMA cache_size = 9; PRAGMA busy_timeout = 7000"
default = {"ENGINE": "dbaccessor.frameworks.django", "OPTIONS": options, "CONN_MAX_AGE": 600}
settings.configure(DATABASES={"default": default})
django.setup()
from django.db import NotSupportedError, connection, models, transaction

def ask(sql):
    return connection.cursor().execute(sql).fetchall()
"""
OPTIONS_AND_FORK = """
assert ask("PRAGMA busy_timeout") == [(7000,)]
assert ask("SELECT sqlite_version()") == [(".".join(map(str, connection.get_database_version())),)]
assert connection.features.supports_aggregate_order_by_clause == (connection.get_database_version() >= (3, 44))
ask("CREATE TABLE t (a)")
with transaction.atomic():
    try:
        connection.Database.connect(**json.loads(sys.argv[1]), timeout=0).execute("DELETE FROM t")
        sys.exit("the block does not have the write lock")
    except sqlite3.OperationalError:
        pass
if not (child := os.fork()):
    ask("INSERT INTO t VALUES ('child')")
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0 and ask("SELECT a FROM t") == [("child",)]
"""
ATTRIBUTES = """
from django.db.backends.sqlite3 import base
from django.test.utils import CaptureQueriesContext

with_file = base.DatabaseWrapper({**connection.settings_dict, "NAME": "unused"})
with_file.get_connection_params()
connection.ensure_connection()
assert [name for name in vars(with_file) if not hasattr(connection, name)] == []
assert (connection.transaction_mode, connection.init_commands) == ("IMMEDIATE", with_file.init_commands)
connection.transaction_mode = "EXCLUSIVE"
with CaptureQueriesContext(connection) as queries, transaction.atomic():
    pass
assert queries[0]["sql"] == "BEGIN EXCLUSIVE"
"""
FEATURES_WHILE_LOCKED = """
ask("PRAGMA busy_timeout = 0")
other = connection.Database.connect(**json.loads(sys.argv[1]))
other.execute("CREATE TABLE t (a)")
connection.force_debug_cursor = True
connection.queries_log.clear()
features = {name: getattr(connection.features, name) for name in dir(connection.features)}
assert features["supports_json_field"] and features["has_json_object_function"]
assert connection.queries == []
"""
RAW_DATES = """
import datetime
from django.db.backends.sqlite3 import base
from django.db.models.expressions import RawSQL

class Event(models.Model):
    moment = models.DateTimeField(null=True)
    day = models.DateField(null=True)
    clock = models.TimeField(null=True)
    done = models.BooleanField(null=True)
    class Meta:
        app_label = "app"

moment = datetime.datetime(2026, 1, 2, 3, 4, 5, 6)
with_file = base.DatabaseWrapper({**connection.settings_dict, "NAME": ":memory:", "OPTIONS": {}})
results = []
for wrapper in (with_file, connection):
    cursor = wrapper.cursor()
    cursor.execute(wrapper.schema_editor().table_sql(Event)[0])
    cursor.execute("INSERT INTO app_event VALUES (1, %s, %s, %s, 1)", [moment, moment.date(), str(moment.time())])
    cursor.execute("INSERT INTO app_event (id) VALUES (2)")
    results.append(repr(cursor.execute('SELECT *, max(day) AS "last [date]" FROM app_event GROUP BY id').fetchall()))
assert results[0] == results[1], results
first = Event.objects.filter(pk=1)
assert first.extra(select={"raw": "day"}).get().raw == moment.date()
assert first.annotate(raw=RawSQL("day", ())).get().raw == moment.date()
assert Event.objects.raw("SELECT id, day AS raw FROM app_event")[0].raw == moment.date()

class Legacy(models.Model):
    day = type("DayField", (models.Field,), {"db_type": lambda self, connection: "date"})()
    done = models.Field()
    moment = models.TextField()
    class Meta:
        app_label, db_table, managed = "app", "app_event", False

assert Legacy.objects.values_list("day", "moment").get(pk=1) == (moment.date(), moment)
assert Legacy.objects.get(pk=1).done is True
assert list(first.values_list("day", "clock", "done").iterator()) == [(moment.date(), moment.time(), True)]
Event.objects.create()
"""
PREFETCH = """
import datetime

class Tag(models.Model):
    class Meta:
        app_label = "app"

class Day(models.Model):
    day = models.DateField(primary_key=True)
    tags = models.ManyToManyField(Tag, related_name="days")
    class Meta:
        app_label = "app"

# The reverse relation is only found in an installed application.
django.apps.apps.app_configs["app"] = config = django.apps.AppConfig("app", json)
config.apps, config.models = django.apps.apps, django.apps.apps.all_models["app"]
django.apps.apps.clear_cache()
with connection.schema_editor() as editor:
    editor.create_model(Tag)
    editor.create_model(Day)
Day.objects.create(day=datetime.date(2026, 1, 2)).tags.create(pk=7)

assert [tag.pk for tag in Day.objects.prefetch_related("tags").get().tags.all()] == [7]
"""
LIKE_SQLITE3 = """
options.update(like_sqlite3=True, transaction_mode=None)
other = connection.Database.connect(**json.loads(sys.argv[1]), autocommit=True)
ask("CREATE TABLE t (a)")
with transaction.atomic():
    assert ask("SELECT a FROM t") == []
    other.execute("INSERT INTO t VALUES (1)")
    assert ask("SELECT a FROM t") == []
with transaction.atomic():
    with transaction.atomic():
        ask("DELETE FROM t")
        transaction.set_rollback(True)
    ask("INSERT INTO t VALUES (2)")
assert other.execute("SELECT a FROM t").fetchall() == [(1,), (2,)]
"""
LOST_IN_INNER_BLOCK = """
import itertools
from django.db import OperationalError

other = connection.Database.connect(**json.loads(sys.argv[1]), autocommit=True)
ask("CREATE TABLE t (a)")

def lose_before(verb):
    def wrapper(execute, sql, *arguments):
        if sql.startswith(verb):
            connection.connection._session.transaction.replayable.connection.close()
            other._session._client.lock_holders.clear()  # It is then like another process, which does not wait.
            other.execute("INSERT INTO t VALUES ('other')")  # The replay then gives another rowid.
        return execute(sql, *arguments)
    return connection.execute_wrapper(wrapper)

for like_sqlite3, verb in itertools.product((False, True), ("ROLLBACK TO", "RELEASE")):
    connection.close()
    options["like_sqlite3"] = like_sqlite3
    try:
        with lose_before(verb), transaction.atomic():
            ask("INSERT INTO t VALUES ('order') RETURNING rowid")
            try:
                with transaction.atomic():
                    raise KeyError
            except KeyError:
                pass
        sys.exit("the block has ended without an error")
    except OperationalError as error:
        assert isinstance(error.__cause__, connection.Database.Unavailable)
assert ask("SELECT DISTINCT a FROM t") == [("other",)]
"""
OLD_TEST_DATABASE = """
import builtins
name = connection.settings_dict["TEST"]["NAME"] = "test_old"
old = lambda: connection.Database.connect(**{**json.loads(sys.argv[1]), "database": name}, autocommit=True)
builtins.input = lambda question: sys.exit("there is nothing to ask about")
connection.creation._create_test_db(0, autoclobber=False)
old().execute("CREATE TABLE kept (a)")
builtins.input = lambda question: "no"
try:
    connection.creation._create_test_db(0, autoclobber=False)
    raise AssertionError("the tests go on")
except SystemExit:
    old().execute("SELECT * FROM kept")
builtins.input = lambda question: "yes"
connection.creation._create_test_db(0, autoclobber=False)
old().execute("CREATE TABLE kept (a)")
"""
CONCURRENT = """
import contextvars
import dbaccessor

options["transaction_mode"] = "concurrent"

class Page(models.Model):
    visits = models.IntegerField(default=0)
    class Meta:
        app_label = "app"

with connection.schema_editor() as editor:
    editor.create_model(Page)
first = Page.objects.create()
other = connection.Database.connect(**json.loads(sys.argv[1]), autocommit=True, timeout=0)
attempts, confirmed = [], []

@dbaccessor.retry_conflicts
@transaction.atomic
def visit():
    page = Page.objects.get(id=first.id)
    page.visits += 1
    page.save()
    attempts.append(Page.objects.create().id)
    transaction.on_commit(lambda: confirmed.append(attempts[-1]))
    if len(attempts) == 1:
        contextvars.Context().run(other.execute, "UPDATE app_page SET visits = visits + 10")

visit()
assert len(attempts) == 2 and confirmed == [1000]
assert ask("SELECT * FROM app_page") == [(1, 11), (1000, 0)]
"""
LARGE_TABLE = """
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.frameworks.django import schema

class Note(models.Model):
    text = models.TextField()
    class Meta:
        app_label = "app"

def add(name, field):
    field.set_attributes_from_name(name)
    with connection.schema_editor() as editor:
        editor.add_field(Note, field)

with connection.schema_editor() as editor:
    editor.create_model(Note)
ask("INSERT INTO app_note (text) VALUES (hex(zeroblob(1100000)))")
assert ask(f"SELECT {size_limits.COMMIT_FUNCTION}()") == [(size_limits.MAX_LONE_COMMIT_BYTES,)]
schema.LARGE_TABLE_BYTES, size_limits.COMMIT_FUNCTION = 1 << 20, "(1 << 20) + 0 * random"

add("done", models.BooleanField(default=True))
add("share", models.CharField(max_length=9, null=True, default="5%"))
add("count", models.PositiveIntegerField(default=int, db_index=True))
assert ask("SELECT done, share, count FROM app_note") == [(1, "5%", 0)]
try:
    add("code", models.IntegerField(null=True, unique=True))
    sys.exit("the table was copied")
except NotSupportedError as error:
    assert "app_note, which is 2 MiB, but a transaction is limited to 1 MiB" in str(error), error
with connection.schema_editor() as editor:
    editor.remove_field(Note, Note._meta.get_field("text"))
assert ask("SELECT * FROM app_note") == [(1, 1, "5%", 0)]
"""


@pytest.mark.parametrize(
    "story",
    [
        pytest.param(OPTIONS_AND_FORK, id="options of SQLite apply, and a fork gets its own connection"),
        pytest.param(ATTRIBUTES, id="the connection has the attributes of Django's own, such as transaction_mode"),
        pytest.param(FEATURES_WHILE_LOCKED, id="no feature depends on the write lock"),
        pytest.param(RAW_DATES, id="raw SQL returns dates as with a file, at no cost to the ORM"),
        pytest.param(PREFETCH, id="a many-to-many prefetch is not raw SQL"),
        pytest.param(LIKE_SQLITE3, id="with like_sqlite3, a block reads from a snapshot"),
        pytest.param(LOST_IN_INNER_BLOCK, id="a block fails if the cleanup of an inner one loses the transaction"),
        pytest.param(CONCURRENT, id="a concurrent block is retried after a conflict"),
        pytest.param(LARGE_TABLE, id="a large table gains a field in place, and is never copied in vain"),
    ],
)
def test_django(empty, story):
    line = [sys.executable, "-c", SET_UP + story, json.dumps(empty)]

    done = subprocess.run(line, capture_output=True, text=True, timeout=120)

    assert done.returncode == 0, done.stderr


def test_old_test_database_is_deleted_only_after_confirmation(tmp_path):
    member = Members(tmp_path, count=1).arguments(0)
    line = [*member_processes.SHELL, sys.executable, "-c", SET_UP + OLD_TEST_DATABASE, json.dumps(member)]

    done = subprocess.run(line, capture_output=True, text=True, timeout=120)

    assert done.returncode == 0, done.stderr


START = """
import json, os, sys, django, dbaccessor.frameworks.django
from django.conf import settings
options = json.loads(sys.argv[1])
settings.configure(DATABASES={"default": {"ENGINE": sys.argv[2], "OPTIONS": options}})
django.setup()
dbaccessor.frameworks.django.start()
assert os.path.isdir(options["directory"]), "start() has not started the member"
from django.db import connection
assert connection.cursor().execute("SELECT max(2, 7)").fetchall() == [(7,)]
"""


@pytest.mark.parametrize("engine", ["dbaccessor.frameworks.django", "dbaccessor.frameworks.django.sqlite3"])
def test_start_recognizes_each_engine_name(tmp_path, engine):
    member = Members(tmp_path, count=1).arguments(0)
    line = [*member_processes.SHELL, sys.executable, "-c", START, json.dumps(member), engine]

    done = subprocess.run(line, capture_output=True, text=True, timeout=120)

    assert done.returncode == 0, done.stderr
