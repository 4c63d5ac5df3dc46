"""A reader follows docs/tutorials/first-cluster.md and docs/tutorials/learn-replication.md, and sees what they show."""

import re
import shlex
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.klamm_command import KLAMM
from harness.samples import KAFKA_SERVERS, run_python, run_shell, sample
from harness.waiting import COMMAND_TIMEOUT_S, WAIT_S, wait_for


class Reader:
    """A terminal in an empty folder. Only its ports differ from those of the pages."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        first = free_range(15)
        self.kafka_port, self.sdk_port = first, first + 3
        self.up = (
            f"klamm up --kafka-port {first} --broker-port {first + 3} "
            f"--controller-port {first + 6} --http-port {first + 9}"
        )
        self.variables: dict[str, str] = {}

    def run(self, commands: str) -> list[str]:
        """The lines that the commands print."""
        return run_shell(commands, self.folder, self.variables).rstrip().splitlines()

    def own(self, shown: str) -> str:
        """A broker's number on the page, as the number in this reader's cluster."""
        return self.variables["ABC"[int(shown) - 1]]

    def has_table(self, printed: list[str], shown: str) -> bool:
        """Whether the output ends with the page's table of replicas. Only the replicas have a fixed order."""
        head, _, row = shown.splitlines()
        if printed[-3] != head:
            return False
        for column, on_page, seen in zip(re.split("  +", head), row.split(), printed[-1].split(), strict=True):
            names_brokers = column not in ("partition", "epoch", "start offset", "end offset")
            expected = [*map(self.own, on_page.split(","))] if names_brokers else [on_page]
            order = list if column == "replicas" else sorted
            if order(expected) != order(seen.split(",")):
                return False
        return True

    def sees_table(self, commands: str, shown: str) -> None:
        """Runs commands that end with a description. A broker may answer before the change has reached it."""
        describe = commands.splitlines()[-1]
        if not self.has_table(self.run(commands), shown):
            wait_for(lambda: self.has_table(self.run(describe), shown))


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    yield Reader(tmp_path)
    if (tmp_path / ".klamm").exists():
        subprocess.run([KLAMM, "down"], cwd=tmp_path, capture_output=True, timeout=COMMAND_TIMEOUT_S, check=False)


def look_at_console(reader: Reader, command: str) -> str:
    """Opens the address that the console prints, returns its page of topics, and ends it with Ctrl-C."""
    arguments = [str(KLAMM), *shlex.split(command)[1:], "--port", "0"]
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor())
    with subprocess.Popen(arguments, cwd=reader.folder, stdout=subprocess.PIPE, text=True) as console:
        assert console.stdout is not None
        try:
            address = console.stdout.readline().split()[-1]
            with browser.open(address, timeout=WAIT_S) as response:
                visit = response.url.rstrip("/")  # each visit has a path of its own
            with browser.open(f"{visit}/topics", timeout=WAIT_S) as response:
                page: str = response.read().decode()
            console.send_signal(signal.SIGINT)
            console.wait(WAIT_S)
        finally:
            console.kill()
    return page


def test_first_cluster(reader: Reader) -> None:
    started = reader.run(sample("first-cluster-up", {"klamm up": reader.up}))
    assert len([line for line in started if re.match(r"(broker|controller)-\d .* running", line)]) == 6

    printed = reader.run(sample("first-cluster-topic"))
    by_partition = sorted(printed[2:], key=lambda line: line.partition(",")[0])
    assert printed[:2] + by_partition == sample("first-cluster-topic-output").splitlines()

    assert reader.run(sample("first-cluster-group")) == sample("first-cluster-group-output").splitlines()
    assert reader.run(sample("first-cluster-group-again")) == ["logout"]

    program = sample("first-cluster-sdk")
    assert run_python(program, reader.folder, {"KLAMM_BOOTSTRAP_SERVERS": f"127.0.0.1:{reader.sdk_port}"}) == sample(
        "first-cluster-sdk-output"
    )
    program = sample("first-cluster-kafka-python", {KAFKA_SERVERS: f"127.0.0.1:{reader.kafka_port}"})
    assert run_python(program, reader.folder) == sample("first-cluster-kafka-python-output")

    assert "visits" in look_at_console(reader, sample("first-cluster-console"))

    reader.run(sample("first-cluster-down"))
    assert not list(reader.folder.rglob("*.log"))


@pytest.mark.timeout(600)  # it runs some thirty commands, and waits for a paused follower to leave the ISR
def test_learn_replication(reader: Reader) -> None:
    reader.run(sample("replication-up", {"klamm up": reader.up}))
    [sentence] = reader.run(sample("replication-names"))
    reader.variables = dict(zip("ABC", re.findall(r"\d", sentence), strict=True))
    reader.sees_table(sample("replication-describe"), sample("replication-healthy"))
    assert "payments" in look_at_console(reader, sample("replication-console"))

    reader.sees_table(sample("replication-kill"), sample("replication-killed"))
    reader.sees_table(sample("replication-start"), sample("replication-started"))
    reader.sees_table(sample("replication-pause"), sample("replication-paused"))
    reader.sees_table(sample("replication-kill-again"), sample("replication-alone"))

    ports = {str(9192 + step): reader.sdk_port + step for step in range(3)}
    warning, *output = reader.run(sample("replication-refused", ports))
    assert warning.startswith("records_failed")
    assert output == sample("replication-refused-output").splitlines()
    assert reader.run(sample("replication-acks-1")) == sample("replication-hidden").splitlines()

    brokers = {f"broker-{shown}": f"broker-{reader.own(shown)}" for shown in "13"}
    assert reader.run(sample("replication-heal")) == sample("replication-healed", brokers).splitlines()


def test_the_first_commands_of_the_page_on_object_storage(reader: Reader) -> None:
    reader.run(sample("bucket-start", {"klamm up": reader.up}))
    reader.run(sample("bucket-tier"))
    reader.run("klamm down")  # it backs up what the last seconds have brought
    reader.run(sample("bucket-first-restore"))
    try:
        reader.run("klamm up --folder restored")
        described = reader.run("KLAMM_FOLDER=restored klamm topics describe events")
        assert "remote.storage.enable=true" in "".join(described)
    finally:
        reader.run("klamm down --folder restored")
