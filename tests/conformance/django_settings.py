"""Settings for Django's own tests. MEMBER has the arguments of a member as JSON."""

import json
import os

import django

from dbaccessor.frameworks.django import base

# Some tests start other Pythons within a transaction, which takes more than a minute on a busy machine.
_OPTIONS = {**json.loads(os.environ["MEMBER"]), "idle_seconds": 900, "wait_seconds": 60}
DATABASES = {
    alias: {"ENGINE": "dbaccessor.frameworks.django", "NAME": alias, "OPTIONS": dict(_OPTIONS)}
    for alias in ("default", "other")
}
SECRET_KEY = "only for tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
if django.VERSION < (6,):  # As in the settings that Django itself tests with.
    DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False

# The tests that cannot pass, by reason.
EXCLUDED = {
    "A raw cursor returns a date as text, because Dqlite does not send the columns' declared types.": {
        "schema.tests.SchemaTests.test_add_datefield_and_datetimefield_use_effective_default",
    },
}

_skips = base.Features.django_test_skips.func
base.Features.django_test_skips = property(lambda features: {**_skips(features), **EXCLUDED})
