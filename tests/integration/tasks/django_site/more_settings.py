"""The example's settings, with a database, results, the admin and a second queue."""

import json
import os

from settings import *  # noqa: F403

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}
DATABASES = {
    "default": json.loads(os.environ.get("SITE_DATABASE", "null")) or SQLITE,
    "other": SQLITE | {"NAME": "other"},
}
INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.messages",
    "django.contrib.sessions",
    "klamm.tasks.django",
    "klamm.tasks.django.results",
    "mails",
    "checks",
]
TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend", "QUEUES": ["default", "urgent"]}}

ROOT_URLCONF = "more_urls"
STATIC_URL = "static/"
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
CONTEXT_PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": CONTEXT_PROCESSORS},
    }
]
