"""The site's settings, with a report on each weekday."""

from settings import *  # noqa: F403
from settings import TASKS

TASKS["default"]["OPTIONS"] = {
    "schedule": {
        "morning report": {
            "task": "mails.tasks.send",
            "cron": "0 7 * * mon-fri",
            "args": ["Report", "boss@example.org"],
        },
    }
}
