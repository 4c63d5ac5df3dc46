"""Generated schemas, held against Apache Avro's Java library. On demand: `KLAMM_AVRO_PAIRS=5000 pytest THIS_FILE`."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from contract.kafka_tools import JAVA, POM, avro_jars
from harness.avro_schemas import Pair, by_fastavro, count, is_read_rightly, is_valid, odd_schemas, pairs
from klamm.schemas import avro

pytestmark = [
    pytest.mark.skipif("KLAMM_AVRO_PAIRS" not in os.environ, reason="runs only with KLAMM_AVRO_PAIRS"),
    pytest.mark.timeout(1800),
    pytest.mark.job("java"),
]


def opinions(cases: list[tuple[Pair, list[bytes]]], folder: Path) -> list[dict[str, Any]]:
    asked, answered = folder / "cases.json", folder / "opinions.json"
    rows = [
        {"reader": pair.reader.text, "writer": pair.writer.text, "records": [each.hex() for each in records]}
        for pair, records in cases
    ]
    asked.write_text(json.dumps(rows))
    source = POM.parent / "avro" / "AvroOpinion.java"
    subprocess.run([*JAVA, "-Xmx1g", "-cp", f"{avro_jars()}/*", source, asked, answered], check=True)
    return json.loads(answered.read_bytes())


def missing_kinds(pair: Pair, of_java: set[str]) -> set[str]:
    """Returns Java's constants that Klamm's messages lack, apart from two known differences."""
    ours = {kind for difference in pair.differences() for kind in difference.kinds}
    missing = of_java - ours
    if "READER_FIELD_MISSING_DEFAULT_VALUE" in ours and '"enum"' in pair.reader.text:
        missing.discard("TYPE_MISMATCH")  # Java's word for a missing field whose enum has a default
    if ours & of_java:
        missing.discard("MISSING_UNION_BRANCH")  # Klamm reports a type at its first use, and not again in a union
    return missing


def test_the_same_schemas_are_valid_and_have_the_same_text(tmp_path: Path) -> None:
    schemas = list(odd_schemas(count(0)))
    for schema, java in zip(schemas, opinions([(Pair(each, each), []) for each in schemas], tmp_path), strict=True):
        assert (avro.check(schema).stored if is_valid(schema) else None) == java.get("text"), (schema, java)


def test_the_verdicts_are_the_same_and_without_a_difference_java_reads_rightly(tmp_path: Path) -> None:
    cases = [(pair, [] if pair.differences() else pair.records()) for pair in pairs(count(0))]
    found = opinions(cases, tmp_path)
    print(f"{sum(java.get('verdict') == 'COMPATIBLE' for java in found)} of {len(cases)} pairs are compatible")
    for (pair, records), java in zip(cases, found, strict=True):
        assert avro.check(pair.reader).stored == java["text"]
        is_compatible = not any(each.is_incompatible for each in pair.differences())
        assert is_compatible == (java.get("verdict") == "COMPATIBLE"), (pair, java)
        assert not missing_kinds(pair, set(java.get("kinds", []))), (pair, java)
        for data, again in zip(records, java.get("records", []), strict=True):
            assert is_read_rightly(by_fastavro(data, pair.writer), by_fastavro(bytes.fromhex(again), pair.reader)), pair
