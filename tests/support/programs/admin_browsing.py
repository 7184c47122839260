"""Browses, searches and edits in Django's admin, and prints how many queries outside transactions were local, as JSON.

Its argument is the JSON of `connect`'s arguments. It browses once for each line on standard input.
"""

import collections
import json
import sys
import time

import django
from django.conf import settings

import dbaccessor
from dbaccessor.client.local_reads.session import LocalReadSession
from dbaccessor.sql.statements import Kind

PAGES = (
    "",
    "auth/user/",
    "auth/user/?p=2&o=-2",
    "auth/user/?q=user1",
    "auth/user/?q=1.5+example",
    "auth/user/?is_staff__exact=0&_facets=True",
    "auth/user/?date_joined__month=1",
    "auth/user/1/change/",
    "auth/user/1/history/",
    "auth/group/?q=team",
)
ROUNDS = 3

urlpatterns = []
counts = collections.Counter()


def set_up(options, apps=(), **more_settings):
    contrib = "admin", "auth", "contenttypes", "sessions", "messages"
    processors = "contrib.auth.context_processors.auth", "template.context_processors.request"
    settings.configure(
        DATABASES={"default": {"ENGINE": "dbaccessor.frameworks.django", "NAME": "main", "OPTIONS": options}},
        INSTALLED_APPS=[*(f"django.contrib.{app}" for app in contrib), *apps],
        MIDDLEWARE=[
            "django.contrib.sessions.middleware.SessionMiddleware",
            "django.contrib.auth.middleware.AuthenticationMiddleware",
            "django.contrib.messages.middleware.MessageMiddleware",
        ],
        TEMPLATES=[
            {
                "BACKEND": "django.template.backends.django.DjangoTemplates",
                "APP_DIRS": True,
                "OPTIONS": {"context_processors": [f"django.{name}" for name in processors]},
            }
        ],
        ALLOWED_HOSTS=["testserver"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="only for this test",
        STATIC_URL="/static/",
        **more_settings,
    )
    django.setup()


def log_in():
    from django import test, urls
    from django.contrib import admin
    from django.contrib.auth.admin import UserAdmin
    from django.contrib.auth.models import User
    from django.core import management

    UserAdmin.date_hierarchy = "date_joined"  # Its queries call Django's SQL functions.
    urlpatterns.append(urls.path("admin/", admin.site.urls))
    management.call_command("migrate", verbosity=0)
    browser = test.Client()
    browser.force_login(User.objects.create_superuser("admin"))
    User.objects.bulk_create(User(username=f"user{n}", email=f"{n / 2}@example.com") for n in range(120))
    return browser


def count_queries():
    run = LocalReadSession.run

    def counted(session, statement, values):
        used_leader_at = session._used_leader_at
        result = run(session, statement, values)
        if statement.kind is Kind.READ and not session.transaction.is_open:
            counts["local" if session._used_leader_at == used_leader_at else "leader"] += 1
        return result

    LocalReadSession.run = counted


def browse(browser):
    """Load the admin pages. Each page follows a write, because that is when the replica lags."""
    deadline = time.monotonic() + 60
    counts.clear()
    while not counts["local"]:
        assert browser.get("/admin/").status_code == 200
        assert time.monotonic() < deadline, "no query is local"
    counts.clear()
    for page in PAGES * ROUNDS:
        name = f"team{time.monotonic_ns()}"
        assert browser.post("/admin/auth/group/add/", {"name": name}).status_code == 302
        response = browser.get(f"/admin/{page}")
        assert response.status_code == 200, page
        assert "group" not in page or f"{name}</a></th>" in response.content.decode()


if __name__ == "__main__":
    set_up(json.loads(sys.argv[1]))
    browser = log_in()
    count_queries()
    for _ in sys.stdin:
        browse(browser)
        print(json.dumps({"local": counts["local"], "leader": counts["leader"], "of": dbaccessor.__file__}), flush=True)
