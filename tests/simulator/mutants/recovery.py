"""Bugs in the refusal of controllers that are behind the brokers, and in `klamm recover`."""

from typing import Final

from klamm.broker.membership.metadata_follower import MetadataFollower
from klamm.cluster.history import History
from klamm.controller.recovery import plan
from klamm.controller.recovery.base import Base
from simulator.mutants.mutant import Mutant, Replace, rewrite

MUTANTS: Final = (
    Mutant(
        "any_history_taken",
        "A controller finds nothing wrong with a broker's position in the metadata log.",
        "Controllers that start from an old copy use leader epochs and producer ids again.",
        (43,),
        (Replace(History, "contains", lambda *_: True),),
        world="recovery",
    ),
    Mutant(
        "logs_not_compared_with_metadata",
        "A broker that has no note of its position takes metadata that are older than its logs.",
        "The note can be lost or damaged.",
        (43,),
        (rewrite(MetadataFollower, "_is_refused", ("self._compares_logs and self._are_logs_ahead(image)", "False")),),
        world="recovery",
    ),
    Mutant(
        "recovery_keeps_leader_epochs",
        "A recovery takes the leader epochs from the metadata that it has found.",
        "The logs may have higher ones, and followers truncate by epochs (KIP-101).",
        (43,),
        (rewrite(plan, "_raised", ("leader_epoch=leader_epoch, ", "")),),
        world="recovery",
    ),
    Mutant(
        "recovery_adopts_nothing",
        "A recovery takes every log that its metadata lack for one of a deleted topic.",
        "The topic may have been created after these metadata.",
        (43,),
        (Replace(Base, "explains", lambda *_: True),),
        world="recovery",
    ),
)
