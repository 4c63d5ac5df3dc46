"""The site's settings, with stored results and a report on each weekday."""

from settings import *  # noqa: F403
from settings import INSTALLED_APPS, TASKS

INSTALLED_APPS = [*INSTALLED_APPS, "klamm.tasks.django.results"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "db.sqlite3",
        "OPTIONS": {"transaction_mode": "IMMEDIATE"},
    }
}
TASKS["default"]["OPTIONS"] = {
    "schedule": {
        "morning report": {
            "task": "mails.tasks.send",
            "cron": "0 7 * * mon-fri",
            "args": ["Report", "boss@example.org"],
        },
    }
}
