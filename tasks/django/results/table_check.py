"""Stops `migrate` and the workers if the database has tasks that this version of Klamm would never run."""

from typing import Any, Final

from django.core.management import CommandError

_OTHER_TABLE: Final = "klamm_results_storedresult"


def refuse_unknown_table(connection: Any) -> None:
    """Checks the names of the tables in this database, and changes nothing.

    :raises CommandError: it has a table of results from another version of Klamm
    """
    if _OTHER_TABLE in connection.introspection.table_names():
        raise CommandError(
            f"the table {_OTHER_TABLE} was created by another version of Klamm, and was left as it is. Let the workers "
            "of that version finish its tasks. Then drop the table, and run `manage.py migrate`"
        )
