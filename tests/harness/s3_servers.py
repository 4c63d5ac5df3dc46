"""Real S3 servers for tests: Garage, and SeaweedFS over TLS. Their faults differ, so test against both.

    with running("garage", tmp_path) as server, LocalCluster(settings=server.settings()) as cluster:
        server.pause()

The programs are in $KLAMM_S3_SERVERS/bin, or in ~/.cache/klamm/s3-servers, where micromamba installs them from
conda-forge. `python -m harness.s3_servers` does only that.
"""

import asyncio
import fcntl
import os
import secrets
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest
from harness.free_ports import free_range
from harness.waiting import WAIT_S
from klamm.broker.bucket.bucket import open_store
from klamm.broker.bucket.config import BucketConfig
from klamm.broker.bucket.store import BucketError, Store
from klamm.node.process.file_system import RealFileSystem
from klamm.node.settings.node_config import ConfigDefinition
from klamm.node.settings.setting import build, keys_of
from klamm.transport.tls.authority import CertificateAuthority

PACKAGES: Final = ("garage=2.2.0", "seaweedfs=4.18")
CACHE: Final = Path.home() / ".cache" / "klamm" / "s3-servers" / "-".join(PACKAGES).replace("=", "-")
BUCKET: Final = "klamm"


class NoS3ServersError(Exception):
    """The servers are not installed, and cannot be. The message is a reason to skip a test."""


def programs() -> Path:
    """Returns the folder with `garage` and `weed`. :raises NoS3ServersError: they are not available."""
    if chosen := os.environ.get("KLAMM_S3_SERVERS"):
        return Path(chosen) / "bin"
    CACHE.parent.mkdir(parents=True, exist_ok=True)
    with (CACHE.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (CACHE / "complete").exists():
            if shutil.which("micromamba") is None:
                raise NoS3ServersError("Garage and SeaweedFS need micromamba to install them, or KLAMM_S3_SERVERS")
            shutil.rmtree(CACHE, ignore_errors=True)
            command = ["micromamba", "create", "-qy", "--prefix", str(CACHE), "--channel", "conda-forge", *PACKAGES]
            if (done := subprocess.run(command, capture_output=True, text=True, check=False)).returncode:
                raise NoS3ServersError(f"micromamba could not install {' and '.join(PACKAGES)}: {done.stderr[-300:]}")
            (CACHE / "complete").touch()
    return CACHE / "bin"


class S3Server:
    """One server on free ports of the loopback interface, with the bucket `klamm`. It keeps its data in `folder`."""

    scheme = "http"

    def __init__(self, folder: Path) -> None:
        """Starts nothing. :raises NoS3ServersError: see `programs`."""
        self._programs = programs()
        self.folder = folder
        self.port = free_range(8)
        self.key_id, self.secret = f"GK{secrets.token_hex(12)}", secrets.token_hex(32)
        self._process: subprocess.Popen[bytes] | None = None
        self._is_set_up = False
        self.variables: dict[str, str] = {}  # more of them for its process
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "keys").write_text("".join(f"{name}={value}\n" for name, value in self.environment.items()))

    @property
    def environment(self) -> dict[str, str]:
        """The keys as variables. `settings` names a file with them, so most tests need none."""
        return {"AWS_ACCESS_KEY_ID": self.key_id, "AWS_SECRET_ACCESS_KEY": self.secret}

    def url(self, prefix: str = "") -> str:
        return f"s3://{BUCKET}/{prefix}".rstrip("/")

    def settings(self, prefix: str = "") -> dict[str, str]:
        """All that a broker needs to use the bucket, or a prefix in it."""
        return {
            "remote.log.storage.url": self.url(prefix),
            "remote.log.storage.endpoint": f"{self.scheme}://127.0.0.1:{self.port}",
            "remote.log.storage.region": "us-east-1",
            "remote.log.storage.credentials.location": str(self.folder / "keys"),
        }

    def store(self, prefix: str = "") -> Store:
        """For looking at the objects, or damaging them."""
        return store_with(self.settings(prefix))

    def start(self) -> None:
        """Returns once it stores objects. After `kill`, it comes back at the same port with the same objects."""
        assert self._process is None
        with (self.folder / "log.txt").open("ab") as log:
            # SeaweedFS takes its keys from these. By default it makes seven volumes, and a put may wait 13 s for them.
            variables = {**self.environment, **self.variables, "WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}
            self._process = subprocess.Popen(self._command(), cwd=self.folder, env=variables, stdout=log, stderr=log)
        self._wait_until(self._listens)
        if not self._is_set_up:
            self._set_up()
            self._is_set_up = True
        with ThreadPoolExecutor(1) as thread:  # the caller may have an event loop
            self._wait_until(lambda: thread.submit(asyncio.run, self._stores()).result())

    def kill(self) -> None:
        """Calls are then refused. Does nothing if it is down."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def restart(self) -> None:
        self.kill()
        self.start()

    def pause(self) -> None:
        """Calls then get no answer, and may take effect after `resume`."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGCONT)

    def _command(self) -> list[str]:
        raise NotImplementedError

    def _set_up(self) -> None:
        """Creates the bucket and the key."""

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    async def _stores(self) -> bool:
        store = self.store()
        try:
            await store.put("ready", b"ready" * 1000)
            await store.get("ready")
            await store.delete("ready")
        except BucketError:
            return False
        return True

    def _wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_S
        while not condition():
            assert self._process is not None
            if self._process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"the server did not start:\n{(self.folder / 'log.txt').read_text()[-3000:]}")
            time.sleep(0.1)


class Garage(S3Server):
    """Over plain HTTP. It ignores conditions on puts, and its bulk delete fails for a missing key."""

    def _command(self) -> list[str]:
        (self.folder / "garage.toml").write_text(
            'metadata_dir = "meta"\ndata_dir = "data"\ndb_engine = "sqlite"\nreplication_factor = 1\n'
            f'compression_level = "none"\nrpc_secret = "{self.secret[::-1]}"\n'
            f'rpc_bind_addr = "127.0.0.1:{self.port + 1}"\nrpc_public_addr = "127.0.0.1:{self.port + 1}"\n'
            f'[s3_api]\ns3_region = "us-east-1"\napi_bind_addr = "127.0.0.1:{self.port}"\n'
        )
        return [str(self._programs / "garage"), "-c", "garage.toml", "server"]

    def _set_up(self) -> None:
        self.admin("layout", "assign", "-z", "here", "-c", "10G", self.admin("node", "id", "-q").partition("@")[0])
        self.admin("layout", "apply", "--version", "1")
        self.admin("key", "import", "--yes", self.key_id, self.secret)
        self.admin("bucket", "create", BUCKET)
        self.admin("bucket", "allow", "--read", "--write", "--key", self.key_id, BUCKET)

    def admin(self, *arguments: str) -> str:
        """Runs a command of `garage`, and returns its output."""
        command = [str(self._programs / "garage"), "-c", "garage.toml", *arguments]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, check=True).stdout


class SeaweedFs(S3Server):
    """Over TLS. It lists in its own order, stores what was damaged on the way, and a put creates a missing bucket."""

    scheme = "https"

    def settings(self, prefix: str = "") -> dict[str, str]:
        return {**super().settings(prefix), "remote.log.storage.ssl.truststore.location": str(self.folder / "ca.pem")}

    def kill(self) -> None:
        super().kill()
        for port in range(self.port, self.port + 8):
            for left in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                left.unlink()

    def _command(self) -> list[str]:
        if not self._is_set_up:
            authority = CertificateAuthority.create("S3 for tests", time.time())
            (self.folder / "ca.pem").write_bytes(authority.certificate)
            (self.folder / "server.pem").write_bytes(authority.issue("s3", hosts=["127.0.0.1"]))
        names = [f"-{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        return [
            *(str(self._programs / "weed"), "-logtostderr", "server", "-dir=.", "-ip=127.0.0.1"),
            *(f"{name}={self.port + number}" for number, name in enumerate(names)),
            *("-master.peers=none", "-master.telemetry=false"),
            *("-master.volumeSizeLimitMB=1024", "-volume.max=64"),
            *("-volume.minFreeSpace=100MiB", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-s3"),
            *("-s3.cert.file=server.pem", "-s3.key.file=server.pem", "-s3.port.iceberg=0"),
        ]


SERVERS: Final[dict[str, type[S3Server]]] = {"garage": Garage, "seaweedfs": SeaweedFs}


@contextmanager
def running(kind: str | type[S3Server], folder: Path) -> Iterator[S3Server]:
    """Starts one of `SERVERS`, and kills it at the end. Skips the test if it is not available."""
    try:
        server = (SERVERS[kind] if isinstance(kind, str) else kind)(folder)
    except NoS3ServersError as error:
        pytest.skip(str(error))
    try:
        server.start()
        yield server
    finally:
        server.kill()


def store_with(settings: dict[str, str]) -> Store:
    """Returns the store that a broker with these settings would use."""
    values = ConfigDefinition(keys_of(BucketConfig)).resolve(settings)
    return open_store(build(BucketConfig, values), RealFileSystem())


if __name__ == "__main__":
    try:
        print(programs())
    except NoS3ServersError as reason:
        print(f"NOT TESTED: {reason}")
