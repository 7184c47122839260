"""Takes orders through an ORM until its input ends: django|sqlalchemy DIRECTORY LOG THREADS

Each transaction reads the id of its new row, and uses it in a savepoint. LOG gets a line of JSON for each outcome.
"""

import json
import sys
import threading
import time
import uuid
from pathlib import Path

SCHEMA = "CREATE TABLE sale (id INTEGER PRIMARY KEY AUTOINCREMENT, token TEXT, receipt INTEGER)"
_WORK_SECONDS = 0.05


def with_sqlalchemy(directory):
    import sqlalchemy
    from sqlalchemy import orm

    class Sale(orm.declarative_base()):
        __tablename__ = "sale"
        id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
        token = sqlalchemy.Column(sqlalchemy.Text)
        receipt = sqlalchemy.Column(sqlalchemy.Integer)

    engine = sqlalchemy.create_engine(f"dbaccessor:///main?directory={directory}")

    def sell(token):
        with orm.Session(engine) as session, session.begin():
            session.query(Sale).count()
            sale = Sale(token=token)
            session.add(sale)
            session.flush()
            with session.begin_nested():
                time.sleep(_WORK_SECONDS)
                sale.receipt = sale.id
            return sale.id

    return sell


def with_django(directory):
    import django
    from django.conf import settings
    from django.db import models, transaction

    database = {"ENGINE": "dbaccessor.frameworks.django", "NAME": "main", "OPTIONS": {"directory": directory}}
    settings.configure(DATABASES={"default": database})
    django.setup()

    class Sale(models.Model):
        token = models.TextField()
        receipt = models.IntegerField(null=True)

        class Meta:
            app_label = "shop"
            db_table = "sale"

    def sell(token):
        Sale.objects.count()
        with transaction.atomic():
            sale = Sale.objects.create(token=token)
            with transaction.atomic():
                time.sleep(_WORK_SECONDS)
                sale.receipt = sale.id
                sale.save()
        return sale.id

    return sell


def keep_selling(sell, log, stop):
    while not stop.is_set():
        outcome = {"token": uuid.uuid4().hex, "thread": threading.get_native_id()}
        try:
            outcome["id"] = sell(outcome["token"])
        except Exception as error:
            outcome["error"] = f"{type(error).__name__}: {error}"
        log.write(json.dumps(outcome).encode() + b"\n")


def main(framework, directory, log_file, thread_count):
    sell = {"django": with_django, "sqlalchemy": with_sqlalchemy}[framework](directory)
    stop = threading.Event()
    with Path(log_file).open("ab", buffering=0) as log:
        threads = [threading.Thread(target=keep_selling, args=(sell, log, stop)) for _ in range(int(thread_count))]
        for thread in threads:
            thread.start()
        sys.stdin.read()
        stop.set()
        for thread in threads:
            thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
