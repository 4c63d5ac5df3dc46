"""What pyproject.toml cannot say: the packages, the version, the addresses of publication.toml, and the compiled build.

`KLAMM_COMPILE=1 pip install .` needs a C compiler and some minutes. mypyc then compiles the modules that the producer
and the broker use for every request to C extensions. They are the same Python code and do the same, only faster.
Classes of exceptions that extend others are not among them (tests/packaging/test_compiled_classes.py says why).
`KLAMM_COMPILE=quickly` leaves out the optimizations of the C compiler, which take most of the time; tests need none.
"""

import os
import runpy
import shlex
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from setuptools import setup
from setuptools.command.build_ext import build_ext
from setuptools_scm import get_version

MODULES = (
    "broker/access/partitions",
    "broker/access/shares",
    "broker/coordination/append_queue",
    "broker/coordination/batches",
    "broker/coordination/entry",
    "broker/coordination/keys",
    "broker/coordination/replica_log",
    "broker/coordination/waiters",
    "broker/groups/share/state_appends",
    "broker/groups/share/stored_partitions",
    "broker/groups/share/stored_records",
    "broker/kafka/connection",
    "broker/kafka/connection_limits",
    "broker/kafka/decoder",
    "broker/kafka/dispatch",
    "broker/kafka/encoder",
    "broker/kafka/framing",
    "broker/kafka/handlers/fetch",
    "broker/kafka/handlers/list_offsets",
    "broker/kafka/handlers/offset_commit",
    "broker/kafka/handlers/offset_fetch",
    "broker/kafka/handlers/produce",
    "broker/kafka/handlers/share_acknowledge",
    "broker/kafka/handlers/share_fetch",
    "broker/kafka/handlers/shared/fetch_request",
    "broker/kafka/handlers/shared/fetch_session",
    "broker/kafka/handlers/shared/leader_hints",
    "broker/kafka/handlers/shared/share_requests",
    "broker/kafka/handlers/shared/share_sessions",
    "broker/kafka/messages",
    "broker/kafka/outbox",
    "broker/kafka/sasl_login",
    "broker/log/compaction/batch_filter",
    "broker/log/compaction/offset_map",
    "broker/log/consumer_read",
    "broker/log/disk_gauge",
    "broker/log/epoch_cache",
    "broker/log/follower_run",
    "broker/log/leader_epochs",
    "broker/log/log_config",
    "broker/log/log_parts",
    "broker/log/log_reader",
    "broker/log/log_storage",
    "broker/log/log_state",
    "broker/log/producers/open_transactions",
    "broker/log/partition_log",
    "broker/log/producers/producer_entry",
    "broker/log/producers/producer_state",
    "broker/log/segments/batch_run",
    "broker/log/segments/index_file",
    "broker/log/segments/offset_index",
    "broker/log/segments/segment",
    "broker/log/segments/segment_list",
    "broker/log/segments/time_index",
    "broker/replication/batches/in_line_preparation",
    "broker/replication/batches/prepared_batch",
    "broker/replication/batches/topic_compression",
    "broker/replication/coordinated_compaction",
    "broker/replication/deadline_timer",
    "broker/replication/fetch",
    "broker/replication/leader_replica",
    "broker/replication/partition",
    "broker/replication/partition_request",
    "broker/replication/partitions",
    "broker/replication/produce",
    "broker/replication/purgatory",
    "broker/replication/rules/confirmations",
    "broker/replication/rules/follower",
    "broker/replication/rules/isr",
    "broker/replication/rules/leader",
    "broker/replication/rules/offsets",
    "broker/replication/streams/encoded_response",
    "broker/replication/streams/follower_session",
    "broker/replication/streams/gathering",
    "broker/replication/streams/leader_session",
    "broker/replication/traffic",
    "broker/shares/context",
    "broker/shares/coordinator_store",
    "broker/shares/cut_batches",
    "broker/shares/delivery",
    "broker/shares/delivery_rules",
    "broker/shares/fetch_builder",
    "broker/shares/isolation",
    "broker/shares/leased_state",
    "broker/shares/led_partition",
    "broker/shares/partition_manager",
    "broker/shares/record_runs",
    "broker/shares/share_member",
    "broker/shares/share_partition",
    "broker/shares/share_reader",
    "broker/shares/snapshot_codec",
    "broker/shares/state_updates",
    "broker/shares/state_writer",
    "broker/shares/stored_state",
    "client/consume/batch_readers",
    "client/consume/record_loop",
    "client/consumer_record",
    "client/produce/accumulator",
    "client/produce/delivery_future",
    "client/produce/partition_queue",
    "client/produce/producer_batch",
    "client/produce/producer_core",
    "client/strategies/partitioner",
    "cluster/confirmed_clock",
    "cluster/process/monitoring/metrics",
    "cluster/process/system_clock",
    "proto/kafka_types",
    "proto/records/batch",
    "proto/records/check",
    "proto/records/cursor",
    "proto/records/key_hash",
    "proto/value",
    "tables/formats/avro_reader",
    "tables/raw_reader",
)
BUILD_REQUIREMENTS = ("mypy~=2.5.0", "types-grpcio>=1.0", "types-protobuf>=7.35")
"""mypyc is a part of mypy. It checks types first, and needs those of gRPC and protobuf for that."""
HOW = os.environ.get("KLAMM_COMPILE")


def stamp_version() -> str:
    """Returns the version of the git tag or of the sdist, and writes it to the file that `klamm.__version__` reads."""
    try:
        version = get_version()
    except LookupError:  # a copy without .git
        version = "0+unknown"
    Path("_version.py").write_text(f'"""Written by setup.py."""\n\n__version__ = "{version}"\n', encoding="utf-8")
    return version


def metadata() -> dict[str, Any]:
    """Returns the fields that pyproject.toml calls dynamic."""
    publication = runpy.run_path("deploy/release/publication.py")
    addresses, version = publication["read_addresses"](), stamp_version()
    readme = Path("README.md").read_text(encoding="utf-8")
    return {
        "version": version,
        "project_urls": publication["project_urls"](addresses),
        "long_description": publication["with_absolute_links"](readme, addresses["repository"], version),
        "long_description_content_type": "text/markdown",
    }


def packages() -> list[str]:
    """Returns all packages. The root of the repository is `klamm`, and each folder with an `__init__.py` is in it."""
    folders = (init.parent for top in Path().glob("*/__init__.py") for init in top.parent.rglob("__init__.py"))
    return ["klamm", *sorted(".".join(("klamm", *folder.parts)) for folder in folders)]


def extensions() -> list[Any]:
    """Returns the C extensions when a wheel is built. Before that, pip only asks for the build requirements."""
    if "bdist_wheel" not in sys.argv:
        return []
    try:
        from mypyc.build import mypycify
    except ImportError:
        command = shlex.join(("pip", "install", *BUILD_REQUIREMENTS))
        raise SystemExit(f"KLAMM_COMPILE=1 needs mypyc; install it with: {command}") from None
    # mypy finds the package by its name, but the folder of the source code can have any name.
    base = Path("build", "mypyc")
    base.mkdir(parents=True, exist_ok=True)
    package = base / "klamm"
    package.unlink(missing_ok=True)
    package.symlink_to(Path().resolve())
    os.environ["MYPYPATH"] = str(base)
    # What mypy says about a module that is not compiled depends on the installed packages, and must not stop the build.
    options = ["--config-file=", "--explicit-package-bases", "--ignore-missing-imports", "--follow-imports=silent"]
    files = [str(package / f"{name}.py") for name in MODULES]
    level = "0" if HOW == "quickly" else "2"
    compiling = {"opt_level": level, "debug_level": "0", "multi_file": True}
    modules = list(mypycify([*options, *files], target_dir=str(base / "c"), group_name="klamm", **compiling))
    for extension in modules if os.name == "posix" else ():
        # The modules call each other directly. And a warning of a newer compiler must not stop an installation.
        extension.extra_compile_args = [*extension.extra_compile_args, "-fvisibility=hidden", "-Wno-error"]
    return modules


class ParallelBuild(build_ext):
    """Compiles the C files of an extension on all cores. setuptools does that only for several extensions."""

    def build_extensions(self) -> None:
        compile_all = self.compiler.compile

        def compile_each(sources: list[str], **options: Any) -> list[str]:
            with ThreadPoolExecutor(os.cpu_count()) as pool:
                return list(pool.map(lambda source: compile_all([source], **options)[0], sources))

        self.compiler.compile = compile_each
        super().build_extensions()


compiled = {"ext_modules": extensions(), "setup_requires": list(BUILD_REQUIREMENTS)} if HOW in ("1", "quickly") else {}
# setuptools leaves a script with this name out of the package.
setup(script_name="setup.py", packages=packages(), cmdclass={"build_ext": ParallelBuild}, **metadata(), **compiled)
