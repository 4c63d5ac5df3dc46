"""Makes sure that a worker shows the failures of its tasks."""

import logging

from django.conf import settings


def show_failures_by_default() -> None:
    """Prints the errors of the logger `django.tasks`, unless the site has chosen where they go.

    Django logs a failed task there. Without `DEBUG`, its default settings would only mail that to the `ADMINS`.
    """
    logger = logging.getLogger("django.tasks")
    is_configured = "django" in settings.LOGGING.get("loggers", {}) or logger.handlers or logging.root.handlers
    if not settings.DEBUG and not is_configured:
        handler = logging.StreamHandler()
        handler.setLevel(logging.WARNING)
        logger.addHandler(handler)
