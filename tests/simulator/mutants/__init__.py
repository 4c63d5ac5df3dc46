"""Planted bugs (mutants). A seed or a scripted test must find each of them (`python -m simulator.mutants`)."""

from typing import Final

from simulator.mutants import (
    access,
    bucket,
    clients,
    clocks,
    controller,
    controller_links,
    copies,
    delays,
    elections,
    files,
    groups,
    guard,
    lifecycle,
    log,
    power,
    quorum,
    recovery,
    repair,
    replication,
    restore,
    sdk_programs,
    shares,
    standby,
    status,
    streams,
    transactions,
)
from simulator.mutants.mutant import Mutant

MUTANTS: Final[tuple[Mutant, ...]] = (
    *replication.MUTANTS,
    *guard.MUTANTS,
    *log.MUTANTS,
    *repair.MUTANTS,
    *controller.MUTANTS,
    *elections.MUTANTS,
    *power.MUTANTS,
    *quorum.MUTANTS,
    *recovery.MUTANTS,
    *restore.MUTANTS,
    *groups.MUTANTS,
    *streams.MUTANTS,
    *lifecycle.MUTANTS,
    *controller_links.MUTANTS,
    *clients.MUTANTS,
    *sdk_programs.MUTANTS,
    *transactions.MUTANTS,
    *shares.MUTANTS,
    *delays.MUTANTS,
    *copies.MUTANTS,
    *standby.MUTANTS,
    *bucket.MUTANTS,
    *access.MUTANTS,
    *clocks.MUTANTS,
    *status.MUTANTS,
    *files.MUTANTS,
)
"""All mutants, in the order of the table."""

MUTANTS_BY_NAME: Final = {mutant.name: mutant for mutant in MUTANTS}

__all__ = ["MUTANTS", "MUTANTS_BY_NAME", "Mutant"]
