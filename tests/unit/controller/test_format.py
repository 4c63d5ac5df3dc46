"""`klamm node format` takes the same configuration files as the nodes."""

from pathlib import Path

from klamm.controller.format import main


def test_a_file_of_apache_kafka_names_the_folder_that_the_node_will_use(tmp_path: Path) -> None:
    config = tmp_path / "server.properties"
    config.write_text(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.bootstrap.servers=localhost:9093\n"
        f"listeners=PLAINTEXT://:9092,CONTROLLER://:9093\nnum.io.threads=8\nlog.dirs={tmp_path / 'data'}\n"
    )
    assert main(["new", "--config", str(config)]) == 0
    assert any((tmp_path / "data" / "metadata").iterdir())
    assert main(["new", "--config", str(config)]) == 1, "it is formatted"
