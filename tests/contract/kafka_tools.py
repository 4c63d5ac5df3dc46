"""Apache Kafka's own command-line tools, run from its published jars.

The jars are in $KLAMM_KAFKA_JARS, or in ~/.cache/klamm/kafka-jars/<version>, where Maven downloads them if it is
installed. contract/java/pom.xml lists them. Those of Kafka Streams and Kafka Connect lie beside them.
"""

import contextlib
import fcntl
import functools
import hashlib
import os
import re
import shutil
import socket
import subprocess
import tempfile
import zlib
from pathlib import Path

from contract.tool_server import ToolServer
from harness.waiting import WAIT_S

POM = Path(__file__).parents[1] / "contract" / "java" / "pom.xml"
STREAMS = POM.parent / "streams"
"""The folder of the word count, and of the pom with what it needs."""
DEBEZIUM = POM.parent / "debezium"
"""The folder of a converter for Avro, and of the pom with Debezium."""
SERVER = POM.parent / "tools" / "ToolServer.java"
CACHE = Path.home() / ".cache" / "klamm" / "kafka-jars"
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
MAVEN_SECONDS_MAX = 300

TOOLS = {
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-cluster": "org.apache.kafka.tools.ClusterTool",
    "kafka-features": "org.apache.kafka.tools.FeatureCommand",
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-console-share-consumer": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "kafka-share-consumer-perf-test": "org.apache.kafka.tools.ShareConsumerPerformance",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "kafka-dump-log": "org.apache.kafka.tools.DumpLogSegments",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "kafka-verifiable-producer": "org.apache.kafka.tools.VerifiableProducer",
    "kafka-producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "kafka-storage": "kafka.tools.StorageTool",
    "kafka-streams-groups": "org.apache.kafka.tools.streams.StreamsGroupCommand",
    "kafka-reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-transactions": "org.apache.kafka.tools.TransactionsCommand",
    "transactional-message-copier": "org.apache.kafka.tools.TransactionalMessageCopier",
}

NEED_THEIR_OWN_JVM = {"kafka-verifiable-producer"}
"""They print their result when the JVM ends."""

# A tool lives for a second: optimizations for long runs would only slow its start.
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-Xmx256m")
TRAINING = ("--topic", "none", "--timeout-ms", "300")
"""A consumer that finds no broker and ends: it has loaded most of the classes that any tool needs."""


class NoKafkaToolsError(Exception):
    """There is no Java, or no jars and no Maven to bring them."""


def kafka_version(pom: Path = POM) -> str:
    """The version that the pom names, or else that of the tools. KLAMM_KAFKA_VERSION overrides the latter."""
    if pom == POM and (chosen := os.environ.get("KLAMM_KAFKA_VERSION")):
        return chosen
    found = re.search(r"<kafka\.version>(.+)</kafka\.version>", pom.read_text(encoding="utf-8"))
    assert found is not None or pom != POM
    return kafka_version() if found is None else found[1]


class KafkaTools:
    """Runs a tool by the name of its script in Kafka's bin folder."""

    def __init__(self) -> None:
        """:raises NoKafkaToolsError: they are not available; the message is a reason to skip a test."""
        java = shutil.which("java")
        if java is None:
            raise NoKafkaToolsError("there is no Java")
        self._jars = _jars()
        self._archive = self._jars.with_name(f"{self._jars.name}-{os.path.realpath(java).replace('/', '-')}.jsa")
        if not self._archive.exists():
            self._make_archive()

    def _make_archive(self) -> None:
        """Keeps the classes that one JVM has loaded and verified: the others start with half of the work (JEP 350)."""
        new = self._archive.with_suffix(f".{os.getpid()}")
        command = [*JAVA, f"-XX:ArchiveClassesAtExit={new}", "-cp", self.class_path, TOOLS["kafka-console-consumer"]]
        try:
            with socket.socket() as closed:  # it holds a port, and refuses connections
                closed.bind(("127.0.0.1", 0))
                command += ["--bootstrap-server", f"127.0.0.1:{closed.getsockname()[1]}", *TRAINING]
                subprocess.run(command, capture_output=True, timeout=60, check=True)
            new.rename(self._archive)
        except OSError, subprocess.SubprocessError:
            new.unlink(missing_ok=True)  # tools go without, and only start slower

    @property
    def class_path(self) -> str:
        """All of the jars, as `java -cp` takes them; they hold Kafka's server, too."""
        return f"{self._jars}/*"

    @property
    def java(self) -> tuple[str, ...]:
        """The command and the options of a JVM that starts quickly."""
        return (*JAVA, f"-XX:SharedArchiveFile={self._archive}") if self._archive.exists() else JAVA

    def command(self, tool: str, *arguments: str) -> list[str]:
        """The whole command line."""
        return [*self.java, "-cp", self.class_path, TOOLS[tool], *arguments]

    def call(self, tool: str, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs it with `given` as its input, in the JVM that all tests of this process share.

        :raises AssertionError: it takes too long
        """
        # The shared JVM's program compiles only against the version in the pom.
        if tool in NEED_THEIR_OWN_JVM or shutil.which("javac") is None or "KLAMM_KAFKA_VERSION" in os.environ:
            command = self.command(tool, *arguments)
            return subprocess.run(command, input=given, capture_output=True, text=True, timeout=WAIT_S, check=False)
        server = _server(*self.java, "-cp", compiled(SERVER, self.class_path), SERVER.stem)
        return server.run([TOOLS[tool], *arguments], given)

    def run(self, tool: str, *arguments: str, given: str = "") -> str:
        """What it prints. :raises AssertionError: it fails."""
        done = self.call(tool, *arguments, given=given)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@functools.cache
def _server(*command: str) -> ToolServer:
    return ToolServer(command)


def compiled(source: Path, class_path: str) -> str:
    """The class path with the program in this Java file. Its classes are kept beside the jars, for the next time.

    :raises NoKafkaToolsError: there is no Java compiler
    """
    return f"{class_path}:{_classes(source.stem, [source], class_path)}"


def _classes(name: str, sources: list[Path], class_path: str) -> Path:
    compiler = shutil.which("javac")
    if compiler is None:
        raise NoKafkaToolsError("there is no Java compiler")
    text = b"".join(source.read_bytes() for source in sources)
    content = hashlib.sha256(text + f"{os.path.realpath(compiler)} {class_path}".encode()).hexdigest()
    classes = CACHE / f"{name}-{content[:16]}"
    if not classes.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=CACHE) as folder:
            # A compiler that lives for seconds: optimizations for long runs would only slow its start.
            options = ("-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-cp", class_path)
            subprocess.run([compiler, *options, "-d", f"{folder}/classes", *sources], timeout=WAIT_S, check=True)
            with contextlib.suppress(OSError):  # another process was faster
                Path(folder, "classes").rename(classes)
    return classes


def kafka_tests_class_path() -> str:
    """Kafka's own tests, after the classes that point them at Klamm.

    :raises NoKafkaToolsError: they are not available
    """
    pom = POM.parent / "kafka_tests" / "pom.xml"
    jars = _cached(CACHE / f"kafka-tests-{zlib.crc32(pom.read_bytes()):08x}", pom)
    harness = _classes("kafka-tests", sorted(pom.parent.glob("*.java")), f"{jars}/*")
    return f"{harness}:{jars}/*"


def streams_jars() -> Path:
    """The folder with Kafka Streams and its dependencies, without RocksDB.

    :raises NoKafkaToolsError: they are not available
    """
    return _cached(CACHE / f"streams-{kafka_version()}", STREAMS / "pom.xml")


def connect_jars() -> Path:
    """The folder with all that a worker of Kafka Connect needs.

    :raises NoKafkaToolsError: they are not available
    """
    pom = POM.parent / "connect" / "pom.xml"
    return _cached(CACHE / f"connect-worker-{kafka_version(pom)}", pom)


def mirror_jars() -> Path:
    """The folder with MirrorMaker 2.

    :raises NoKafkaToolsError: it is not available
    """
    pom = POM.parent / "mirror" / "pom.xml"
    return _cached(CACHE / f"mirror-{kafka_version(pom)}", pom)


def avro_jars() -> Path:
    """The folder with Apache Avro's Java library.

    :raises NoKafkaToolsError: it is not available
    """
    pom = POM.parent / "avro" / "pom.xml"
    return _cached(CACHE / f"avro-{zlib.crc32(pom.read_bytes()):08x}", pom)


def iceberg_jars() -> Path:
    """The folder with Iceberg's REST catalog. :raises NoKafkaToolsError: it is not available"""
    pom = POM.parent / "iceberg" / "pom.xml"
    return _cached(CACHE / f"iceberg-{zlib.crc32(pom.read_bytes()):08x}", pom)


def debezium_jars() -> Path:
    """The folder with a worker of Kafka Connect and Debezium's connectors for PostgreSQL and MariaDB.

    :raises NoKafkaToolsError: they are not available
    """
    pom = DEBEZIUM / "pom.xml"
    return _cached(CACHE / f"debezium-{zlib.crc32(pom.read_bytes()):08x}", pom)


def _jars() -> Path:
    given = os.environ.get("KLAMM_KAFKA_JARS")
    return Path(given) if given else _cached(CACHE / kafka_version(), POM)


def _cached(folder: Path, pom: Path) -> Path:
    if not folder.exists():
        _fetch(folder, pom)
    return folder


def _fetch(folder: Path, pom: Path) -> None:
    if shutil.which("mvn") is None:
        raise NoKafkaToolsError("Kafka's jars are not there, and there is no Maven to bring them")
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return
        fetched = folder.with_name(f"{folder.name}.new")
        shutil.rmtree(fetched, ignore_errors=True)
        settings = (f"-DoutputDirectory={fetched}", f"-Dkafka.version={kafka_version(pom)}")
        command = ["mvn", "-q", "-B", "-f", str(pom), COPY, *settings]
        try:
            done = subprocess.run(command, capture_output=True, text=True, timeout=MAVEN_SECONDS_MAX, check=False)
        except subprocess.TimeoutExpired as error:
            raise NoKafkaToolsError(f"Maven did not bring Kafka's jars within {MAVEN_SECONDS_MAX} s") from error
        if done.returncode != 0:
            raise NoKafkaToolsError(f"Maven does not bring Kafka's jars: {(done.stdout + done.stderr)[-300:]}")
        fetched.rename(folder)
