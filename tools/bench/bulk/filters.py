"""The bulk workloads that filter a table through Django's ORM. Importing this module sets up Django."""

from __future__ import annotations

import contextlib
import datetime
import re
import zoneinfo
from collections.abc import Callable
from pathlib import Path
from typing import Final

from django.db import connections, models, utils
from django.test import override_settings
from django.utils import timezone

from bench.bulk.trial import DATABASE, Trial, check
from bench.drivers import pages
from bench.drivers.worker import FILE

_FIRST_DATE: Final = datetime.datetime(2025, 1, 1, tzinfo=datetime.UTC)
_INTERVAL: Final = datetime.timedelta(minutes=37, microseconds=1)
_PATTERN: Final = "number [0-9]*42$"


class _Event(models.Model):  # type: ignore[misc]
    id = models.IntegerField(primary_key=True)
    name = models.TextField()
    created = models.DateTimeField()

    class Meta:
        app_label, db_table = "bench", "item"


def by_month(trial: Trial, zone_name: str) -> None:
    zone = zoneinfo.ZoneInfo(zone_name)
    with timezone.override(zone):
        _count(trial, models.Q(created__month=3), lambda _, created: created.astimezone(zone).month == 3)


def by_regex(trial: Trial) -> None:
    _count(trial, models.Q(name__regex=_PATTERN), lambda name, _: re.search(_PATTERN, name) is not None)


def _count(trial: Trial, condition: models.Q, matches: Callable[[str, datetime.datetime], bool]) -> None:
    events = [(name, _FIRST_DATE + n * _INTERVAL) for n, name, _ in trial.items()]
    with trial.db.transaction():
        trial.db.execute("CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, created DATETIME)")
        rows = [(name, str(created.replace(tzinfo=None))) for name, created in events]
        trial.db.cursor().executemany("INSERT INTO item (name, created) VALUES (?, ?)", rows)
    if trial.target.driver == FILE:
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": Path(trial.target.place, f"{DATABASE}.sqlite")}
    else:
        database = pages.database_settings(trial.target.arguments(DATABASE))
    with override_settings(USE_TZ=True):
        connections["default"] = utils.ConnectionHandler({"default": database})["default"]
        with contextlib.closing(connections["default"]):
            _Event.objects.filter(condition, id=1).count()  # This connects, and warms up.
            with trial.timed():
                count = _Event.objects.filter(condition).count()
    check(count, sum(matches(*event) for event in events))
