"""What editors and type checkers are told about the clients' arguments is what the clients accept."""

import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import fields
from pathlib import Path
from typing import Any, Unpack, get_type_hints

import pytest
from klamm import client
from klamm.client import CommonArguments, ConsumerArguments, ProducerArguments, ShareConsumerArguments
from klamm.client.config import CommonConfig, admin_config
from klamm.client.consume.config import consumer_config
from klamm.client.produce.config import producer_config
from klamm.client.share.config import share_consumer_config

KINDS = [
    ("Admin", CommonArguments, admin_config),
    ("Consumer", ConsumerArguments, consumer_config),
    ("Producer", ProducerArguments, producer_config),
    ("ShareConsumer", ShareConsumerArguments, lambda _: share_consumer_config({"group_id": "g"})),
]
PROGRAM = """\
import json
from pathlib import Path
from klamm.client import Admin, AsyncAdmin, AsyncConsumer, AsyncProducer, Consumer, Producer, StickyPartitionAssignor

Producer(bootstrap_servers=["a:1"], acks="all", value_serializer=str.encode, ssl_cafile=Path("ca.pem"))
Consumer("t", value_deserializer=json.loads, partition_assignment_strategy=["range", StickyPartitionAssignor])
Admin(bootstrap_servers="a:1", security_protocol="SASL_SSL", sasl_mechanism="PLAIN")
Producer(lingr_ms=5)  # wrong
AsyncProducer(linger_ms="5")  # wrong
Consumer("t", auto_offset_reset="oldest")  # wrong
AsyncConsumer("t", acks=1)  # wrong
Admin(group_id="g")  # wrong
AsyncAdmin(request_timeout_ms=None)  # wrong
"""


@pytest.mark.parametrize(("name", "declaration", "make_config"), KINDS)
def test_constructors_declare_the_fields_of_their_config(
    name: str, declaration: Any, make_config: Callable[[dict[str, Any]], CommonConfig]
) -> None:
    names = {field.name for field in fields(make_config({}))}
    # One field stands for all the arguments of keys and values.
    others = {name for name in declaration.__optional_keys__ if not name.startswith(("key_", "value_", "registry"))}
    without_field = {"api_version", "loop", "max_batch_size", "ssl_context"}
    without_argument = {"serializer", "deserializer", "stops_at_deleted_records", "with_retries", "has_own_servers"}
    assert others - without_field == names - without_argument
    assert not declaration.__required_keys__
    for kind in (name, f"Async{name}"):
        made = getattr(client, kind)
        unpacked = Unpack[declaration] if name == "Admin" else Unpack[declaration[*made.__type_params__]]
        assert get_type_hints(made.__init__)["arguments"] == unpacked


@pytest.mark.job("sdk")
def test_mypy_finds_misspelt_arguments_and_wrong_types(tmp_path: Path) -> None:
    (tmp_path / "klamm").symlink_to(Path(client.__file__).parents[1])
    (tmp_path / "program.py").write_text(PROGRAM)
    # Without the installed packages, such as gRPC's stubs, mypy needs a fraction of the time.
    options = ["--follow-imports=silent", "--no-site-packages", "--cache-dir=/dev/null", "--no-error-summary"]
    command = [sys.executable, "-m", "mypy", *options, "program.py"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    flagged = {int(number) for number in re.findall(r"^program.py:(\d+): error", ended.stdout, re.MULTILINE)}
    wrong = {number for number, line in enumerate(PROGRAM.splitlines(), start=1) if line.endswith("# wrong")}
    assert flagged == wrong, ended.stdout + ended.stderr
