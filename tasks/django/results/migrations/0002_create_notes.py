from typing import Any

from django.db import migrations, models, router


class CreateBesideResults(migrations.CreateModel):
    """Creates a table in the database of the results, whatever a router says about the new model.

    It can be repeated, because MySQL does not roll a new table back if a migration is interrupted.
    """

    def allow_migrate_model(self, connection_alias: str, model: Any) -> bool:
        results = model._meta.apps.get_model("klamm_results", "StoredResult")
        return bool(router.allow_migrate_model(connection_alias, results))

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        tables = () if schema_editor.collect_sql else schema_editor.connection.introspection.table_names()
        if self.options["db_table"] not in tables:
            super().database_forwards(app_label, schema_editor, from_state, to_state)


def create(name: str, table: str, **fields: Any) -> CreateBesideResults:
    key = ("id", models.CharField(primary_key=True, max_length=64, serialize=False))
    return CreateBesideResults(name, [key, *fields.items()], {"db_table": table, "default_permissions": ()})


class Migration(migrations.Migration):
    dependencies = (("klamm_results", "0001_create_results"),)
    operations = (
        create(
            "KnownEntry",
            "klamm_results_entry",
            call=models.CharField(max_length=64),
            cron=models.TextField(),
            done_until=models.CharField(max_length=32),
        ),
        create("KnownQueue", "klamm_results_queue", history=models.CharField(max_length=64)),
        create("KeptResult", "klamm_results_kept"),
    )
