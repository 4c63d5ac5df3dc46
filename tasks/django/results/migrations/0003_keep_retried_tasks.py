"""Keeps `prune` from deleting the tasks that were retried by hand before such a retry marked its send.

Their rows look like those of tasks that were retried automatically, so it keeps every task that has an error by now.
It does not change their `send_id`, because a worker would then drop the job of a task that is not finished yet.
"""

from itertools import batched
from typing import Any

from django.db import migrations


def keep_retried_tasks(apps: Any, schema_editor: Any) -> None:
    database = schema_editor.connection.alias
    kept = apps.get_model("klamm_results", "KeptResult")
    rows = apps.get_model("klamm_results", "StoredResult").objects.using(database)
    retried = rows.exclude(data__contains='"errors": []').exclude(send_id__startswith="again-")
    ids = list(retried.exclude(id__in=kept.objects.using(database).values("id")).values_list("id", flat=True))
    for batch in batched(ids, 500, strict=False):
        kept.objects.using(database).bulk_create(kept(id=result_id) for result_id in batch)


class Migration(migrations.Migration):
    dependencies = (("klamm_results", "0002_create_notes"),)
    operations = (
        migrations.RunPython(keep_retried_tasks, migrations.RunPython.noop, hints={"model_name": "storedresult"}),
    )
