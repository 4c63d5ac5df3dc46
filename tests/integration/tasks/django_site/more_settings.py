"""The example's settings, with a database, results and a second queue."""

from settings import *  # noqa: F403

APPS = ["django.contrib.auth", "django.contrib.contenttypes", "klamm.tasks.django.results", "checks"]
INSTALLED_APPS = ["klamm.tasks.django", "mails", *APPS]
TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend", "QUEUES": ["default", "urgent"]}}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
