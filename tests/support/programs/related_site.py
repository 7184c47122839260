"""A Django site with the manual's settings for a relation. Its argument is `set-up`, or the hour of a new booking.

It prints the hours of all bookings in Berlin, as their generated column has them. Its schema calls Django's SQL
functions in that column, in an index and in a check.
"""

import datetime
import re
import sys
from pathlib import Path

import django
from django.conf import settings
from django.db import IntegrityError, connection, models
from django.db.models import F, Q, functions

import dbaccessor.frameworks.django

PAGE = Path(__file__).parents[3] / "docs" / "how-to" / "django.md"
DAY = datetime.datetime(2026, 6, 15, tzinfo=datetime.UTC)

urlpatterns = []


def configure(page=PAGE):
    (typed,) = re.findall(r'```python\n("""settings.py for .*?)```', Path(page).read_text(), re.DOTALL)
    names = {}
    exec(typed, names)
    processors = "django.contrib.auth.context_processors.auth", "django.template.context_processors.request"
    templates = {"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}
    settings.configure(
        DATABASES=names["DATABASES"],
        INSTALLED_APPS=[f"django.contrib.{app}" for app in ("admin", "auth", "contenttypes", "sessions", "messages")],
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[{**templates, "OPTIONS": {"context_processors": processors}}],
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="only for this test",
        STATIC_URL="/static/",
        TIME_ZONE="Europe/Berlin",
    )
    django.setup()
    dbaccessor.frameworks.django.start()  # A site's wsgi.py may still have this line from when it ran its own members.


def define_booking():
    class Booking(models.Model):
        at = models.DateTimeField()
        hour = models.GeneratedField(
            expression=functions.ExtractHour("at"), output_field=models.IntegerField(), db_persist=True
        )

        class Meta:
            app_label = "site"
            indexes = (models.Index(functions.TruncDate("at"), name="by_day"),)
            constraints = (models.CheckConstraint(condition=~Q(at__week_day=1), name="closed_on_sunday"),)

    return Booking


def set_up(booking):
    from django import test, urls
    from django.contrib import admin
    from django.contrib.auth.admin import UserAdmin
    from django.contrib.auth.models import User
    from django.core import management

    management.call_command("migrate", verbosity=0)
    with connection.schema_editor() as editor:
        editor.create_model(booking)
    UserAdmin.date_hierarchy = "date_joined"
    urlpatterns.append(urls.path("admin/", admin.site.urls))
    browser = test.Client()
    browser.force_login(User.objects.create_superuser("admin", date_joined=DAY - datetime.timedelta(days=400)))
    User.objects.create(username="ann", date_joined=DAY - datetime.timedelta(hours=1))

    def page(query):
        return browser.get(f"/admin/auth/user/{query}").content.decode()

    assert "?date_joined__year=2025" in page("")
    assert "date_joined__day=15" in page("?date_joined__year=2026&date_joined__month=6")  # In UTC, it is the 14th.
    assert browser.post("/admin/auth/group/add/", {"name": "staff"}).status_code == 302


def book(booking, hour):
    booking.objects.create(at=DAY + datetime.timedelta(hours=hour))
    try:
        booking.objects.create(at=DAY - datetime.timedelta(hours=12))
        sys.exit("the check has accepted a Sunday")
    except IntegrityError:
        pass
    of_the_day = booking.objects.filter(at__date=DAY.date(), at__lt=F("at") + datetime.timedelta(days=1))
    assert of_the_day.aggregate(spread=models.StdDev("hour"))["spread"] >= 0
    assert connection.cursor().execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    print(sorted(of_the_day.order_by("?").values_list("hour", flat=True)))


if __name__ == "__main__":
    configure(*sys.argv[2:])
    if sys.argv[1] == "set-up":
        set_up(define_booking())
    else:
        book(define_booking(), int(sys.argv[1]))
