"""Edits books, users and groups through the forms of Django's admin, and checks what each request has stored.

Its argument is the JSON of `connect`'s arguments. It prints a line when it has migrated, and edits after a line on
standard input. It then prints JSON with the number of its transactions, and with the facts of `commit_paths.Log`.
"""

import collections
import json
import sys
from decimal import Decimal

from django import test, urls
from django.apps import apps
from django.contrib import admin
from django.core import management
from django.db import connection

from clusters import commit_paths
from programs import admin_browsing

ROUNDS = 3
PASSWORD = "only for this test"


def rows(label):
    return apps.get_model(label).objects


class Editor:
    """One visit to the admin. `name` makes its rows unique."""

    def __init__(self, name):
        self._browser = test.Client()
        self._name = name

    def visit(self):
        self._submit("login/?next=/admin/", {"username": "admin", "password": PASSWORD})
        books = self._add_books()
        self._change_book(books[0])
        self._change_list(books)
        self._delete_books(books)
        self._edit_user(self._add_group())
        self._submit(
            "password_change/", {"old_password": PASSWORD, "new_password1": PASSWORD, "new_password2": PASSWORD}
        )
        self._browser.post("/admin/logout/")
        assert not rows("sessions.Session").exists()

    def _submit(self, page, form, status=302):
        """Show the page, and post its form. The admin redirects if it has accepted the form."""
        assert self._browser.get(f"/admin/{page}").status_code == 200, page
        response = self._browser.post(f"/admin/{page}", form)
        assert response.status_code == status, (page, response.content.decode())

    def _add_books(self):
        self._submit("bookshop/author/add/", {"name": self._name, "born": "1970-01-02"})
        self._submit("bookshop/author/add/", {"name": self._name}, status=200)  # The name is taken.
        for kind in ("crime", "poetry", "travel"):
            self._submit("bookshop/genre/add/", {"name": f"{self._name}-{kind}"})
        chapters = [{"heading": f"Chapter {n}", "pages": n, "text": "Some words. " * 200} for n in range(1, 6)]
        for title in ("One", "Two", "Three", "Four"):
            self._submit("bookshop/book/add/", self._book_form(title, slice(0, 2)) | formset("chapter_set", chapters))
        books = list(rows("bookshop.Book").filter(author__name=self._name).order_by("id"))
        assert [(book.chapter_set.count(), book.genres.count()) for book in books] == [(5, 2)] * 4
        return books

    def _book_form(self, title, genres):
        return {
            "title": title,
            "author": rows("bookshop.Author").get(name=self._name).pk,
            "genres": [genre.pk for genre in self._genres()[genres]],
            "price": "12.50",
            "details": '{"cover": "soft"}',
            "is_in_print": "on",
            "published": "2026-03-04",
        }

    def _genres(self):
        return list(rows("bookshop.Genre").filter(name__startswith=f"{self._name}-").order_by("name"))

    def _change_book(self, book):
        chapters = list(book.chapter_set.order_by("id").values("id", "heading", "pages", "text"))
        chapters[0]["pages"] = 70
        chapters[1]["DELETE"] = "on"
        inline = formset("chapter_set", [*chapters, {"heading": "Epilogue", "pages": 9}])
        self._submit(f"bookshop/book/{book.pk}/change/", self._book_form("Revised", slice(1, 3)) | inline)
        assert [chapter.pages for chapter in book.chapter_set.order_by("id")] == [70, 3, 4, 5, 9]
        assert list(book.genres.order_by("name")) == self._genres()[1:]

    def _change_list(self, books):
        prices = formset("form", [{"id": book.pk, "price": "9.99"} for book in books])
        self._submit("bookshop/book/?published__year=2026", prices | {"_save": "Save"})
        self._submit("bookshop/book/", {"action": "withdraw", "_selected_action": [book.pk for book in books]})
        stored = rows("bookshop.Book").filter(author__name=self._name).values_list("price", "is_in_print")
        assert set(stored) == {(Decimal("9.99"), False)}

    def _delete_books(self, books):
        self._submit(f"bookshop/book/{books[0].pk}/delete/", {"post": "yes"})
        selected = {"action": "delete_selected", "_selected_action": [book.pk for book in books[1:3]], "post": "yes"}
        self._submit("bookshop/book/?q=T", selected)
        assert list(rows("bookshop.Book").all()) == books[3:]
        self._submit(f"bookshop/author/{books[0].author_id}/delete/", {"post": "yes"})
        assert not rows("bookshop.Chapter").exists()

    def _add_group(self):
        permissions = list(rows("auth.Permission").values_list("pk", flat=True))
        self._submit("auth/group/add/", {"name": self._name, "permissions": permissions[:20]})
        group = rows("auth.Group").get(name=self._name)
        self._submit(f"auth/group/{group.pk}/change/", {"name": self._name, "permissions": permissions[10:]})
        assert list(group.permissions.values_list("pk", flat=True)) == permissions[10:]
        return group

    def _edit_user(self, group):
        passwords = {"password1": PASSWORD, "password2": PASSWORD, "usable_password": "true"}
        self._submit("auth/user/add/", {"username": self._name, **passwords})
        user = rows("auth.User").get(username=self._name)
        joined = {"date_joined_0": "2026-01-02", "date_joined_1": "03:04:05"}
        form = {"username": self._name, "is_staff": "on", "groups": [group.pk], "user_permissions": [1, 2], **joined}
        self._submit(f"auth/user/{user.pk}/change/", form)
        self._submit(f"auth/user/{user.pk}/password/", passwords)
        assert list(group.user_set.filter(is_staff=True)) == [user]
        self._submit(f"auth/user/{user.pk}/delete/", {"post": "yes"})
        self._submit(f"auth/group/{group.pk}/delete/", {"post": "yes"})
        assert (rows("auth.User").count(), rows("auth.Group").count()) == (1, 0)


def formset(prefix, forms):
    """Return the fields of these forms. Those with an id are for existing rows."""
    fields = {f"{prefix}-{n}-{name}": value for n, form in enumerate(forms) for name, value in form.items()}
    return fields | {f"{prefix}-TOTAL_FORMS": len(forms), f"{prefix}-INITIAL_FORMS": sum("id" in it for it in forms)}


class Tally:
    """A wrapper for Django's statements that counts its transactions, and its writes outside a transaction."""

    def __init__(self):
        self.counts = collections.Counter()
        self._has_written = False

    def __call__(self, execute, sql, parameters, many, context):
        is_write = sql.startswith(("INSERT", "UPDATE", "DELETE"))
        if sql.startswith("BEGIN"):
            self.counts["transactions"] += 1
            self._has_written = False
        elif is_write and not connection.in_atomic_block:
            self.counts["autocommit writes"] += 1
        elif is_write and not self._has_written:
            self.counts["writing transactions"] += 1
            self._has_written = True
        return execute(sql, parameters, many, context)


if __name__ == "__main__":
    admin_browsing.set_up(
        json.loads(sys.argv[1]),
        ["programs.bookshop"],
        DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
        PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    )
    admin_browsing.urlpatterns.append(urls.path("admin/", admin.site.urls))
    management.call_command("migrate", run_syncdb=True, verbosity=0)
    rows("auth.User").create_superuser("admin", password=PASSWORD)
    print("migrated", flush=True)
    sys.stdin.readline()
    tally = Tally()
    with commit_paths.Log() as log, connection.execute_wrapper(tally):
        for number in range(ROUNDS):
            Editor(f"visit{number}").visit()
    print(json.dumps({**tally.counts, "reasons": log.reasons, "refusals": log.refusals}))
