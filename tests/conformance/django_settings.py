"""Settings for Django's own tests. MEMBER has the arguments of a member as JSON."""

import json
import os

import django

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
