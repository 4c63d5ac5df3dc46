from typing import Any

from django.db import migrations, models

from ..table_check import refuse_unknown_table

STATES = [(state, state.title()) for state in ("READY", "RUNNING", "SUCCESSFUL", "FAILED", "CANCELLED")]
FIELDS = [
    ("id", models.CharField(primary_key=True, max_length=64, serialize=False)),
    ("used_at", models.DateTimeField(db_index=True)),
    ("data", models.TextField()),
    ("state", models.CharField(max_length=10, choices=STATES, db_index=True)),
    ("task", models.CharField(max_length=255)),
    ("backend", models.CharField(max_length=255)),
    ("queue", models.CharField(max_length=255)),
    ("send_id", models.CharField(max_length=64, default="")),
    ("send_at", models.DateTimeField(null=True, db_index=True)),
    ("lost_at", models.DateTimeField(null=True, db_index=True)),
]
OPTIONS = {"db_table": "klamm_results_task", "verbose_name": "task", "default_permissions": ("change", "view")}


def check_database(_: Any, schema_editor: Any) -> None:
    refuse_unknown_table(schema_editor.connection)


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.RunPython(check_database, migrations.RunPython.noop, hints={"model_name": "storedresult"}),
        migrations.CreateModel("StoredResult", FIELDS, OPTIONS),
    )
