"""The table that shows which transactions have committed."""

from django.db import models


class Order(models.Model):
    """A row that is written in the same transaction as its task."""

    task_id = models.CharField(primary_key=True, max_length=64)
