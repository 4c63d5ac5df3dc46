"""Follows everything of the source but its topics and records: permissions, schemas, groups, and the starts of logs."""

from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from ..proto.errors import KafkaError
from ..schemas.importing import Imported, copy_registry
from ..schemas.registry_client import RegistryError
from .contracts import encryption_warning
from .cuts import Copies, Cuts
from .group_settings import follow_group_settings
from .groups import GroupCopy
from .ledger import Ledger
from .permissions import follow_acls, follow_quotas
from .survey import Migration, schema_problem


class Reports:
    """What is wrong at the moment, and what the copier leaves alone, by a word such as "groups"."""

    def __init__(self, on_event: Callable[[str], None]) -> None:
        self.problems: Final[dict[str, str]] = {}
        self.warnings: Final[dict[str, list[str]]] = {}
        self._on_event = on_event

    def attempt(self, what: str, work: Callable[[], str | None]) -> None:
        """Does the work, and reports the problem that it returns or raises."""
        try:
            self.report(what, work() or "")
        except (KafkaError, RegistryError) as error:
            self.report(what, str(error))

    def report(self, what: str, problem: str) -> None:
        """Notes a problem, or its end if it is "", and announces the change."""
        if problem and problem != self.problems.get(what):
            self.problems[what] = problem
            self._on_event(f"Problem with {what}: {problem}")
        elif not problem and self.problems.pop(what, ""):
            self._on_event(f"No more problems with {what}.")

    def warn(self, what: str, warnings: list[str]) -> None:
        """Replaces the warnings about one subject, and announces the new ones."""
        for warning in sorted(set(warnings).difference(self.warnings.get(what, ()))):
            self._on_event(warning)
        self.warnings[what] = warnings


class Upkeep:
    """One thread at a time may call it. With `overwrites`, it also undoes what was changed on Klamm."""

    def __init__(self, migration: Migration, reports: Reports, *, overwrites: bool) -> None:
        self._migration = migration
        self._reports = reports
        self._ledger = Ledger(migration.source.cluster_id, overwrites=overwrites)
        self._groups = GroupCopy(migration, self._ledger)
        self._schemas: Imported | None = None
        self.cuts: Final = Cuts(migration, self._groups)

    def begin(self) -> None:
        """Copies the ACLs and schemas, which must be there before any record.

        :raises KafkaError: the ACLs cannot be copied
        :raises RegistryError: the schemas cannot be copied
        """
        self._ledger.load(self._migration.target)
        self._follow("ACLs", follow_acls)
        self._reports.report("schemas", self._copy_schemas())

    def refresh(self, copies: Copies) -> None:
        """Reads the source again, and follows all that does not have to wait for records."""
        reports = self._reports
        followers = {"ACLs": follow_acls, "quotas": follow_quotas, "settings of groups": follow_group_settings}
        for what, follow in followers.items():
            reports.attempt(what, partial(self._follow, what, follow))
        reports.attempt("offsets", partial(self.cuts.take, copies))
        reports.attempt("schemas", self._copy_schemas)  # after the cut, so that its records have their schemas
        reports.warn("groups", self._groups.warnings)
        self._store_ledger(copies)

    def apply_cut(self, copies: Copies, refused: Collection[str]) -> None:
        """Moves groups and starts if their records have arrived. See `Cuts.maybe_apply`."""

        def apply() -> str:
            self.cuts.maybe_apply(copies, refused)
            return self.cuts.obstacle or "; ".join(self._groups.refusals.values())

        if not self.cuts.is_waiting:
            apply()  # it only forgets the skips, so an error of the last cut stays reported
            return
        self._reports.attempt("groups", apply)
        if not self.cuts.is_waiting:
            self._store_ledger(copies)

    def _follow(self, what: str, follow: Callable[[Migration, Ledger], list[str]]) -> None:
        self._reports.warn(what, follow(self._migration, self._ledger))

    def _copy_schemas(self) -> str:
        if self._migration.registries is None:
            return schema_problem(self._migration)
        self._schemas = copy_registry(*self._migration.registries, since=self._schemas)
        # Encrypted records are copied intact, and their keys matter only when the source's registry is shut down.
        warning = encryption_warning(self._schemas.source, self._migration.topics)
        self._reports.warn("schemas", [warning] if warning else [])
        return "; ".join(self._schemas.conflicts)

    def _store_ledger(self, copies: Copies) -> None:
        ends = {name: copy.end for name, copy in copies.items()}
        self._reports.attempt("the ledger", partial(self._ledger.store, self._migration.target, ends))
