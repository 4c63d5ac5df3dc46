"""This is a migration of its own, because PostgreSQL cannot always change a table and its rows in one transaction."""

import json
from typing import Any

from django.db import migrations


def fill_columns(apps: Any, schema_editor: Any) -> None:
    rows = apps.get_model("klamm_results", "StoredResult").objects.using(schema_editor.connection.alias)
    for row in rows.filter(queue="").iterator():
        details = json.loads(row.data)
        task = json.loads(details["message"])["task"]
        rows.filter(id=row.id).update(state=details["status"], task=task[:255], queue=details["queue"])


class Migration(migrations.Migration):
    dependencies = (("klamm_results", "0002_outbox_and_state"),)
    operations = (migrations.RunPython(fill_columns, migrations.RunPython.noop, hints={"model_name": "storedresult"}),)
