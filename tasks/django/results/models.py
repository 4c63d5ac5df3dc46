"""The table of results."""

import json
from dataclasses import asdict
from datetime import timedelta

from django.db import models
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone

from ..backend import KlammBackend, encode, parse_time, update
from ..library_names import RETURN_VALUE

_TIMES = ("started_at", "last_attempted_at", "finished_at")


class StoredResult(models.Model):
    """The latest state of a task. Its JSON is text, because JSON columns refuse some values, such as NaN."""

    id = models.CharField(primary_key=True, max_length=64)
    used_at = models.DateTimeField(db_index=True)  # its last change, or its `run_after` if that is later
    data = models.TextField()

    @classmethod
    def store(cls, result: TaskResult) -> None:
        """Writes a result, and replaces its earlier state."""
        data = {name: getattr(result, name) for name in (*_TIMES, "status", "worker_ids", RETURN_VALUE)}
        data["errors"] = [asdict(error) for error in result.errors]
        data["queue"] = result.task.queue_name
        data["message"] = encode(result)
        now = timezone.now()
        used_at = max(now, result.task.run_after or now)
        cls(id=result.id, used_at=used_at, data=json.dumps(data, default=str)).save()

    @classmethod
    def load(cls, backend: KlammBackend, result_id: str) -> TaskResult:
        """Reads the latest state of a result.

        :raises TaskResultDoesNotExist: there is no such result, or it was pruned
        """
        row = cls.objects.filter(id=result_id).first()
        if row is None:
            raise TaskResultDoesNotExist(result_id)
        data = json.loads(row.data)
        result = backend.decode(data.pop("queue"), data.pop("message"))
        data["status"] = TaskResultStatus(data["status"])
        data["errors"] = [TaskError(**fields) for fields in data["errors"]]
        for name in _TIMES:
            data[name] = parse_time(data[name])
        update(result, **data)
        return result

    @classmethod
    def prune(cls, days: float) -> int:
        """Deletes the results that have not changed for this long since they were due, and returns their number."""
        oldest_kept = timezone.now() - timedelta(days=days)
        count, _ = cls.objects.filter(used_at__lt=oldest_kept).delete()
        return int(count)
