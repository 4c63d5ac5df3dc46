"""Whose data a folder holds, according to what is in it."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from klamm.node.process.folder_owner import describe_kafka, describe_other_owner, is_klamms, parse_meta_properties

DIRECTORY = "directory.id=AAAAAAAAAAAAAAAAAAAAAQ\n"
KLAMM = f"# Klamm\nversion=1\nnode.id=1\n{DIRECTORY}cluster.id=Some22CharactersOfIdAA\n"
KAFKA = f"#\n#Sun Dec 20 22:10:25 UTC 2026\ncluster.id=2yzt6ZzrTWqJMcXHTbpsOg\n{DIRECTORY}node.id=1\nversion=1\n"
ZOOKEEPER = "#\n#Sun Dec 20 22:10:25 UTC 2020\nbroker.id=3\nversion=0\n"


class Disk:
    """Real files."""

    def read(self, path: str) -> bytes | None:
        return Path(path).read_bytes() if Path(path).exists() else None

    def names(self, folder: str) -> Sequence[str] | None:
        return [path.name for path in Path(folder).iterdir()] if Path(folder).is_dir() else None


@pytest.mark.parametrize(
    ("text", "whose"),
    [
        (KLAMM, None),
        (KLAMM.replace("cluster.id=Some22CharactersOfIdAA\n", ""), None),
        (KAFKA, "node 1 of the Apache Kafka cluster 2yzt6ZzrTWqJMcXHTbpsOg"),
        (ZOOKEEPER, "node 3 of Apache Kafka"),
        (KLAMM.replace("# Klamm\n", ""), "node 1 of the Apache Kafka cluster Some22CharactersOfIdAA"),
        ("", None),
        ("no properties", None),
        (KLAMM[:40], None),
    ],
)
def test_who_has_written_meta_properties(text: str, whose: str | None) -> None:
    assert describe_kafka(text) == whose
    assert is_klamms(text) is ("Klamm" in text)


@pytest.mark.parametrize(
    ("files", "owner"),
    [
        ({}, None),
        ({".bashrc": "", "lost+found/": "", ".lock": "", "set-aside-00000000000000ff/quorum-state": ""}, None),
        ({"metadata/": "", "data/.lock": ""}, None),  # folders that were made for the other role
        ({"metadata/quorum.properties": "", "data/meta.properties": KLAMM, "data/t-0/0.log": ""}, None),
        ({"meta.properties.tmp": "", "metadata/quorum.properties.tmp": ""}, None),  # a first start has failed
        ({"quorum.properties": ""}, "has the data of a Klamm controller"),
        ({"meta.properties": KLAMM}, "has the data of a Klamm broker"),
        (
            {"meta.properties": KAFKA, "quorum-state": ""},
            "has the data of node 1 of the Apache Kafka cluster 2yzt6ZzrTWqJMcXHTbpsOg",
        ),
        ({"t-0/00.log": "x"}, "has partitions (t-0) but no meta.properties, which would say whose they are"),
        ({"data/meta.properties": KAFKA}, "has files that are not Klamm's (data)"),
        ({"d": "", "c": "", "b/x": "", "a": ""}, "has files that are not Klamm's (a, b, c, ...)"),
    ],
)
def test_whose_data_a_folder_has(tmp_path: Path, files: dict[str, str], owner: str | None) -> None:
    for name, text in files.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith("/"):
            path.mkdir()
        else:
            path.write_text(text)
    assert describe_other_owner(Disk(), str(tmp_path)) == owner


def test_a_new_folder_inside_that_of_an_apache_kafka_is_kafkas(tmp_path: Path) -> None:
    (tmp_path / "meta.properties").write_text(KAFKA)
    found = describe_other_owner(Disk(), str(tmp_path / "metadata"))
    assert found == f"is in {tmp_path}, which has the data of node 1 of the Apache Kafka cluster 2yzt6ZzrTWqJMcXHTbpsOg"
    (tmp_path / "meta.properties").write_text(KLAMM)
    assert describe_other_owner(Disk(), str(tmp_path / "metadata")) is None


def test_a_folder_that_is_not_there_has_no_owner(tmp_path: Path) -> None:
    assert describe_other_owner(Disk(), str(tmp_path / "missing")) is None


def test_a_line_without_a_value_is_explained() -> None:
    with pytest.raises(ValueError, match="a line lacks the form key=value"):
        parse_meta_properties(f"{KLAMM}junk\n")
