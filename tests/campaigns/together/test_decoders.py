"""Every module that decodes batches has a reader in the model test, or a reason why it needs none.

A new one could have its own idea of what a record is. Let it ask `proto/records/visibility.py`, and list it here.
"""

import ast
from pathlib import Path

import pytest

from campaigns.together.readers import READERS

pytestmark = [pytest.mark.job("lint"), pytest.mark.rules("53")]

ROOT = Path(__file__).parents[3]
DECODERS = {
    *("batches", "parse_header", "check_batch", "check_stored_batch", "check_produced_batch"),
    *("read_batch", "read_marker", "records_of", "record_ranges", "scan_records", "RecordCursor"),
}
"""The functions of proto/records/ that begin to read a batch or its records."""

READER_OF = {
    "broker/bucket/history.py": "confluent",
    "broker/delays/mover.py": "scheduled",
    "broker/delays/retry_copy.py": "queues",
    "broker/log/upkeep/compaction/batch_filter.py": "new_view",
    "broker/log/upkeep/compaction/cleaning.py": "new_view",
    "broker/peers/decoding.py": "gateway",
    "broker/peers/leader.py": "gateway",
    "broker/replication/fetch.py": "fetch",
    "broker/replication/gaps.py": "fetch",
    "broker/shares/originals.py": "queues",
    "broker/shares/share_reader.py": "queues",
    "client/consume/positions.py": "running_consumer",
    "client/view/source.py": "running_view",
    "migration/partition_copy.py": "standby",
    "tables/raw_columns.py": "scan",
    "tables/raw_reader.py": "scan",
    "testing/kit_client.py": "kit",
}

MODULES_BY_REASON = {
    "It checks or builds a batch before that is in a log.": """
        broker/access/partitions.py broker/peers/appends.py broker/replication/batches/batch_preparation.py
        broker/replication/batches/prepared_batch.py broker/replication/batches/record_validation.py
        broker/replication/batches/topic_compression.py
        broker/replication/client_workarounds.py broker/replication/leader_replica.py
        broker/replication/transactions/verification.py broker/rpc/large_batches.py
        client/produce/accumulator.py client/produce/producer_batch.py
    """,
    "It stores, finds or checks all batches alike, and leaves the choice to its callers.": """
        broker/bucket/downloads.py broker/bucket/objects.py broker/log/folder/survey.py broker/log/integrity/damage.py
        broker/log/integrity/segment_facts.py broker/log/partition_log.py broker/log/producers/producer_replay.py
        broker/log/reading/log_reader.py broker/log/recovery/loader.py broker/log/segments/bit_flip.py
        broker/log/segments/header_scan.py broker/log/segments/segment.py broker/log/segments/segment_scan.py
        broker/log/segments/segment_search.py broker/log/segments/segment_summary.py
        broker/log/writing/derived_state.py broker/replication/partition_request.py client/network/single_fetch.py
    """,
    "It copies or compares whole batches, with their flags.": """
        broker/log/upkeep/log_repair.py broker/log/upkeep/repair_piece.py broker/log/writing/follower_run.py
        broker/replication/coordinated_compaction.py broker/replication/copies.py broker/replication/guard.py
        broker/replication/repair/compacted_piece.py broker/replication/repair/replica_repair.py
        broker/tiering/copying.py broker/tiering/cuts.py broker/tiering/restored_logs.py
        broker/tiering/stored_objects.py migration/history_size.py
    """,
    "It is part of a backup or a restore. These are steps, after which all readers are asked.": """
        operations/archive/archive.py operations/archive/cut.py operations/archive/retries.py
        operations/archive/scan.py operations/archive/topic_restore.py
    """,
    "It finds an offset for a time, as in Kafka. What is read from there is the choice of a reader.": """
        broker/log/segments/batch_time.py broker/replication/batches/batch_search.py
    """,
    "It gets only the batches that `share_reader.py` has chosen.": """
        broker/gateway/leases.py broker/shares/batch_excerpt.py
    """,
    "It reads the state of coordinators, which no queue reads.": """
        broker/coordination/batches.py broker/coordination/replica_log.py
    """,
    "It shows batches as they are stored or sent, to explain a log or a request.": """
        broker/faults/seen_parts.py cli/dump_log.py
    """,
    "It reads only the topic of the demo, which has no queue and no transactions.": """
        cli/demo/check.py cli/demo/faults.py
    """,
    "It asks `is_for_readers`, and is no reader of a topic: it checks, compares or exports a log.": """
        broker/log/views/digest.py broker/monitoring/waiting_records.py client/tombstone_check.py
        migration/comparison.py operations/set_aside.py
    """,
}


def decodes_batches(path):
    source = path.read_text(encoding="utf-8")
    if "records." not in source:
        return False
    imports = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ImportFrom))
    names = {name.name for node in imports if "records." in (node.module or "") for name in node.names}
    return not names.isdisjoint(DECODERS)


def test_each_module_that_decodes_batches_is_listed_once():
    packages = [marker.parent for marker in ROOT.glob("*/__init__.py") if marker.parent.name != "tests"]
    paths = (path for package in packages for path in package.rglob("*.py"))
    decoders = [path.relative_to(ROOT).as_posix() for path in paths if decodes_batches(path)]
    listed = [*READER_OF, *(module for modules in MODULES_BY_REASON.values() for module in modules.split())]
    assert sorted(decoders) == sorted(listed)


def test_each_listed_reader_is_in_the_model_test():
    assert set(READER_OF.values()) <= set(READERS)
