"""Planted bugs in what a broker does with damaged files when it starts (rule 40)."""

from typing import Final

from klamm.broker.log.checkpoints.checkpointer import Checkpointer
from klamm.broker.log.checkpoints.offset_checkpoints import OffsetCheckpoints
from klamm.broker.log.integrity.start_table import DamageFacts, Facts, Verdict, decide
from klamm.broker.log.producers.aborted_transactions import AbortedTransactions
from klamm.broker.log.producers.producer_replay import ProducerReplay
from klamm.broker.log.producers.transaction_index import TransactionIndex
from klamm.broker.log.recovery import loader
from klamm.broker.log.recovery.file_check import FileCheck
from klamm.broker.log.recovery.loader import LogLoader
from klamm.broker.log.recovery.segment_recovery import SegmentRecovery
from klamm.broker.log.segments.index_file import IndexFile
from klamm.broker.log.segments.segment_summary import SegmentSummary
from klamm.broker.log.storage.log_state import LogState
from simulator.mutants.mutant import LIVENESS, Mutant, Replace, rewrite


def _repairs_torn_tails(facts: Facts) -> Verdict:
    return Verdict.REPAIR if isinstance(facts, DamageFacts) and not facts.has_offsets else decide(facts)


MUTANTS: Final = (
    Mutant(
        "recovery_truncates_at_damage",
        "A start truncates the log at the first damaged batch, whatever follows it, and keeps no copy.",
        "The batches after it may be the last intact copies of their records.",
        (40, 45),
        (
            rewrite(LogLoader, "_ends_log", ("return decide", "return damage.end_offset > self._start or decide")),
            rewrite(LogLoader, "_truncate_files", ("if not is_torn and self._set_aside is not None:", "if False:")),
        ),
        damage=("segments",),
    ),
    Mutant(
        "missing_first_segment_passes",
        "A start takes a missing first segment for the work of retention.",
        "The replica has a later log start than anybody asked for, and never gets the records back.",
        (40, 45),
        (rewrite(LogLoader, "_find_start", ("if start < first and", "if False and")),),
        damage=("segments",),
    ),
    Mutant(
        "transaction_index_believed",
        "A start believes a `.txnindex` without its checksum, and takes a missing one for a segment without aborts.",
        "Consumers with read_committed get aborted records.",
        (40, 45, "T3", "T18"),
        (rewrite(AbortedTransactions, "load", ("if checksum != index.checksum:", "if False:")),),
        damage=("files",),
    ),
    Mutant(
        "gaps_not_stored",
        "A log notes that it has gaps only in memory, and not in its state file.",
        "After a restart, the gaps pass for damage.",
        (18, 3, 40, 44, LIVENESS),
        (
            rewrite(
                LogState,
                "write",
                ("stored.encode()", "stored._replace(cleaned_by=NO_GAPS).encode()"),
            ),
            rewrite(
                FileCheck,
                "_judge_state",
                ("if self.stored.version != self._in_folder:", "return State.CURRENT\n    if False:"),
            ),
        ),
        prefer=("topics",),
    ),
    Mutant(
        "table_keeps_torn_tail",
        "The table of a start has no row for a half-written batch at the end of a log.",
        "Rule 18: the next batch is appended after bytes that are no batch.",
        (18, 2, 3),
        (Replace(loader, "decide", _repairs_torn_tails),),
        prefer=("power",),
    ),
    Mutant(
        "front_trusted_after_power_failure",
        "After a power failure, a start trusts the summary of the last segment past the recovery point.",
        "Rule 18: the summary may have reached the disk without its batches.",
        (18, 2, 3),
        (rewrite(FileCheck, "trusted_front", ("kept_power=last_run.kept_power", "kept_power=True")),),
        prefer=("power",),
    ),
    Mutant(
        "front_from_before_a_truncation",
        "A start trusts the summary of the last segment without looking for its last batch.",
        "A summary from before a truncation describes other batches, with other epochs and producers.",
        (40, 14, 18),
        (rewrite(FileCheck, "trusted_front", (" and not has_other_last_batch(segment, summary)", "")),),
        damage=("copies",),
    ),
    Mutant(
        "summary_trusted_without_its_epochs",
        "A start trusts a summary that was written while the log began later than it does now.",
        "Records whose deletion was lost get the leader epoch of their neighbours, and seem damaged or diverged.",
        (40, 14),
        (
            rewrite(
                SegmentSummary, "has_epochs_from", ("known_from <= max(self.base_offset, log_start_offset)", "True")
            ),
        ),
    ),
    Mutant(
        "front_index_believed",
        "A start takes the front of the last segment's indexes without their checksums.",
        "Look-ups by offset or time begin at a wrong place.",
        (40,),
        (rewrite(IndexFile, "load_front", ("(size, checksum)", "(size, crc32c(self._read_unchecked()[:size]))")),),
        damage=("files",),
    ),
    Mutant(
        "front_aborts_believed",
        "A start takes the front of the last segment's `.txnindex` without its checksum.",
        "Consumers with read_committed get aborted records.",
        (40, 45, "T3", "T18"),
        (rewrite(TransactionIndex, "load_front", ("if self.checksum != checksum:", "if False:")),),
        damage=("files",),
    ),
    Mutant(
        "front_forgets_open_transactions",
        "A start that skips the front of a segment does not know the transactions that are open where it ends.",
        "If they are aborted later in that segment, consumers with read_committed get their records.",
        (40, "T3", "T18"),
        (rewrite(SegmentRecovery, "recover", ("= front.states", "= ProducerStates(summary.end_offset)")),),
    ),
    Mutant(
        "replay_keeps_state_across_damage",
        "A replay skips damage below the log start, and keeps what it knew of the producers before it.",
        "A transaction whose marker was there stays open, and a producer whose last batch was there is refused.",
        (17, "T9", "T17", "T18"),
        (rewrite(ProducerReplay, "drops_state", ("return not is_gap and", "return False and")),),
        damage=("segments",),
    ),
    Mutant(
        "replay_drops_state_at_any_damage",
        "A replay also drops the state of the producers at damage among readable records, and asks for no rebuild.",
        "A transaction with readable records before the damage no longer counts as open.",
        (17, 39, "T20"),
        (rewrite(ProducerReplay, "drops_state", (" <= self.log_start_offset", "")),),
        damage=("segments",),
    ),
    Mutant(
        "replay_drops_state_at_gaps",
        "A replay takes a gap of compaction for damage.",
        "Below the log start, it then forgets producers and their open transactions, although nothing was lost.",
        (17, "T20"),
        (rewrite(ProducerReplay, "run", ("gaps=self.has_gaps", "gaps=False")),),
    ),
    Mutant(
        "running_checkpoint_ignored",
        "Before a truncation, a log looks only at the last complete checkpoint, and not at one that is being written.",
        "Rule 18: a recovery point from before the truncation reaches the disk after it.",
        (18,),
        (rewrite(OffsetCheckpoints, "freeze", ("if self._writing is None else", "if True else")),),
        prefer=("power",),
    ),
    Mutant(
        "checkpoint_misses_commits",
        "The checkpointer does not return to a log whose high watermark was below its end.",
        "Rule 40: a start cannot tell that committed records are missing.",
        (18, 40),
        (rewrite(Checkpointer, "_note", ("if high_watermark < log.segments.end_offset:", "if False:")),),
    ),
)
