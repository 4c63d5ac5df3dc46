"""The small tables beside the results, for what workers must remember longer than `prune` keeps a result.

They are always in the database of the results, so the callers name it.
"""

from collections.abc import Collection
from datetime import UTC, datetime, timedelta

from django.db import models

from ..message import ID_LENGTH_MAX
from ..schedule import Entry


class KnownEntry(models.Model):
    """An entry of a schedule that some worker has seen."""

    id = models.CharField(primary_key=True, max_length=ID_LENGTH_MAX)  # `Entry.digest`
    call = models.CharField(max_length=64)  # `Entry.call_digest`, by which a renamed entry finds its past
    cron = models.TextField()
    # No tick up to this time is made up. It is text, because without USE_TZ a column would hold an ambiguous time.
    done_until = models.CharField(max_length=32)

    class Meta:
        db_table = "klamm_results_entry"
        default_permissions = ()

    @classmethod
    def register(
        cls, database: str, entry: Entry, schedule: Collection[Entry], last_tick: datetime | None, now: datetime
    ) -> datetime:
        """Stores an entry, and returns the time after which its ticks are still owed. A new one owes none before `now`.

        :param last_tick: that of the entry's newest result, if it has any
        """
        rows = cls.objects.using(database)
        former_names = models.Q(call=entry.call_digest) & ~models.Q(id__in=[other.digest for other in schedule])
        known = rows.filter(models.Q(id=entry.digest) | former_names).order_by("-done_until").first()
        start = now.replace(microsecond=0) - timedelta(seconds=1)  # a tick in this very second still counts
        if known is None:
            done_until = last_tick or start
        else:
            done_until = datetime.fromisoformat(known.done_until)
            if known.cron != entry.cron and not entry._replace(cron=known.cron).ticks(done_until, now):
                done_until = max(done_until, start)  # nothing was missed, and the new times did not apply yet
        columns = {"call": entry.call_digest, "cron": entry.cron}
        rows.get_or_create(id=entry.digest, defaults={**columns, "done_until": _text(done_until)})
        rows.filter(id=entry.digest).update(**columns)
        cls.advance(database, entry, done_until)
        return done_until

    @classmethod
    def advance(cls, database: str, entry: Entry, tick: datetime) -> None:
        """Notes that a tick has its task."""
        cls.objects.using(database).filter(id=entry.digest, done_until__lt=_text(tick)).update(done_until=_text(tick))


class KnownQueue(models.Model):
    """The topic of a queue, as a worker has last seen it."""

    id = models.CharField(primary_key=True, max_length=ID_LENGTH_MAX)  # a digest of the backend and the queue
    history = models.CharField(max_length=64)  # the topic's id, and the time of its last restore

    class Meta:
        db_table = "klamm_results_queue"
        default_permissions = ()


class KeptResult(models.Model):
    """A task that may have a second job or a dead letter, although its `send_id` does not say so."""

    id = models.CharField(primary_key=True, max_length=ID_LENGTH_MAX)

    class Meta:
        db_table = "klamm_results_kept"
        default_permissions = ()


def _text(time: datetime) -> str:
    return time.astimezone(UTC).isoformat(timespec="seconds")
