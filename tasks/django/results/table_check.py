"""Keeps `migrate` and the workers away from a table of results whose rows they might misread."""

from typing import Any, Final

from django.core.management import CommandError
from django.db.migrations.recorder import MigrationRecorder

from .apps import ResultsConfig

_TABLE: Final = "klamm_results_storedresult"
_FIRST_MIGRATION: Final = "0001_create_results"


def refuse_unknown_table(connection: Any) -> None:
    """Checks where the table in this database comes from, and changes nothing.

    :raises CommandError: it was created by a migration that this version of Klamm does not have
    """
    applied = {name for app, name in MigrationRecorder(connection).applied_migrations() if app == ResultsConfig.label}
    if applied and _FIRST_MIGRATION not in applied and _TABLE in connection.introspection.table_names():
        raise CommandError(
            f"the table {_TABLE} was created by another version of Klamm, and was left as it is. Let the workers of "
            "that version finish its tasks. Then drop the table, and run `manage.py migrate`"
        )
