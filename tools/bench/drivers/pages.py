"""Renders a blog page that takes 20 queries through Django's ORM. Importing this module sets up Django."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import django
from django.conf import settings
from django.db import connections, models, utils
from psycopg import conninfo

import dbaccessor

if not settings.configured:
    settings.configure(USE_TZ=False)
    django.setup()


class _Model(models.Model):  # type: ignore[misc]
    id = models.IntegerField(primary_key=True)

    class Meta:
        abstract = True


class Author(_Model):
    name = models.TextField()
    visits = models.IntegerField()

    class Meta:
        app_label, db_table = "bench", "author"


class Post(_Model):
    author = models.ForeignKey(Author, models.CASCADE)
    title = models.TextField()
    body = models.TextField()

    class Meta:
        app_label, db_table = "bench", "post"


class Remark(_Model):
    post = models.ForeignKey(Post, models.CASCADE)
    text = models.TextField()
    score = models.FloatField()
    flags = models.IntegerField()

    class Meta:
        app_label, db_table = "bench", "remark"


def database_settings(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return an entry for Django's DATABASES. `arguments` are those of psycopg's `connect`, or of ours."""
    options: dict[str, Any]
    if "conninfo" in arguments:
        options = conninfo.conninfo_to_dict(**arguments)
        return {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
    options = dict(arguments)
    return {"ENGINE": "dbaccessor.frameworks.django", "NAME": options.pop("database"), "OPTIONS": options}


@contextlib.contextmanager
def showing(arguments: Mapping[str, Any]) -> Iterator[Callable[[], object]]:
    """Yield a function that makes the page. `arguments` are those of psycopg's `connect`, or of ours."""
    wrapper = utils.ConnectionHandler({"default": database_settings(arguments)})["default"]

    def show() -> object:
        connections["default"], first = wrapper, random.randrange(1, 990)
        with dbaccessor.read_barrier():
            head = Author.objects.get(id=7).name, Post.objects.count()
            posts = Post.objects.filter(id__gte=first).order_by("id")[:8]
            teasers = [(post.title, post.author.name, Remark.objects.filter(post=post).count()) for post in posts]
            return head, teasers, [remark.text for remark in Remark.objects.filter(post_id=first)]

    with contextlib.closing(wrapper):
        yield show
