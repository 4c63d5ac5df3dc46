"""The settings of a broker's bucket. None of them holds a key, and none can change while the broker runs."""

import re
from dataclasses import dataclass
from typing import Final

from ...base.bucket_url import BucketUrl
from ...cluster.config_key import parse_bool, parse_int
from ...node.settings.node_config import parse_text
from ...node.settings.setting import setting

ALLOW_HTTP: Final = "remote.log.storage.allow.http"
REHEARSAL_DIR: Final = "remote.log.storage.rehearsal.dir"


def _parse_url(text: str) -> str | None:
    if text:
        BucketUrl.parse(text)
    return text or None


def _parse_endpoint(text: str) -> str | None:
    if text and not re.fullmatch(r"https?://([\w.-]+|\[[0-9a-fA-F:]+\])(:\d{1,5})?(/[\w./-]*)?", text, re.ASCII):
        raise ValueError("must be like https://host:port, without credentials and without a query")
    return text.rstrip("/") or None


@dataclass(frozen=True, slots=True)
class BucketConfig:
    """A broker has a bucket if `url` is set."""

    url: str | None = setting(
        "remote.log.storage.url",
        None,
        _parse_url,
        "The bucket that keeps a copy of all topics: `s3://name/prefix`, `gs://name/prefix`, `az://container/prefix` "
        "or `file:///path`. The prefix is optional. All brokers need the same bucket.",
    )
    endpoint: str | None = setting(
        "remote.log.storage.endpoint",
        None,
        _parse_endpoint,
        "The address of the bucket's server, such as `https://s3.example.com:9000`, unless it is the cloud's own.",
    )
    region: str | None = setting(
        "remote.log.storage.region", None, parse_text, "The region of an S3 bucket; else AWS_REGION, or us-east-1."
    )
    allows_http: bool = setting(
        ALLOW_HTTP, False, parse_bool, "Whether an endpoint on another machine may be `http://`, without encryption."
    )
    truststore: str | None = setting(
        "remote.log.storage.ssl.truststore.location",
        None,
        parse_text,
        "A PEM file with certificate authorities that are trusted for the bucket, in addition to those of the system.",
    )
    credentials: str | None = setting(
        "remote.log.storage.credentials.location",
        None,
        parse_text,
        "A file with the bucket's keys, in lines such as `AWS_ACCESS_KEY_ID=...`. Without it, they come from the "
        "environment or from the role of the machine.",
    )
    rehearsal_folder: str | None = setting(
        REHEARSAL_DIR,
        None,
        parse_text,
        "For a rehearsed restore: the cluster only reads the bucket, and keeps its own objects in this folder, which "
        "all brokers must share. `klamm restore --rehearse` sets it.",
    )
    request_timeout_ms: int = setting(
        "remote.log.storage.request.timeout.ms",
        30_000,
        parse_int(minimum=100, maximum=3_600_000),
        "How long a call to the bucket may take with its retries. A call carries up to 32 MiB.",
    )
    task_interval_ms: int = setting(
        "remote.log.manager.task.interval.ms",
        1_000,
        parse_int(minimum=1),
        "How often the broker looks for records that it must upload.",
    )
    backup_interval_ms: int = setting(
        "remote.log.backup.interval.ms",
        10_000,
        parse_int(minimum=100),
        "How often the cluster puts its newest records and metadata into the bucket. A restore loses about this much.",
    )
    backup_retention_ms: int = setting(
        "remote.log.backup.retention.ms",
        86_400_000,
        parse_int(minimum=0),
        "How far `klamm restore --at` can go back. Deleted records stay in the bucket for this long.",
    )
