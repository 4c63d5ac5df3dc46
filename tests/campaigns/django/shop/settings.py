"""The site's settings. The workload passes the database and the brokers in environment variables."""

import json
import os

from campaigns.django.journal import TICK_SECONDS, TICK_TASK

_SCHEDULE = {TICK_TASK: f"*/{TICK_SECONDS} * * * * *"}

SECRET_KEY = "only for tests"
TIME_ZONE = "UTC"
INSTALLED_APPS = ["klamm.tasks.django", "klamm.tasks.django.results", "campaigns.django.shop"]
DATABASES = {"default": json.loads(os.environ["SHOP_DATABASE"]) | {"CONN_MAX_AGE": None}}
TASKS = {
    "default": {
        "BACKEND": "klamm.tasks.django.KlammBackend",
        "OPTIONS": {
            **json.loads(os.environ["SHOP_CONNECTION"]),
            "queue_options": {"backoff_ms": 500},
            "schedule": {} if "SHOP_WITHOUT_SCHEDULE" in os.environ else _SCHEDULE,
        },
    }
}
