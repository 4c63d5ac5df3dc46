"""What brokers and commands both know of a bucket, above all its URL. Pure."""

import re
from typing import Final, NamedTuple, Self
from urllib.parse import unquote

REPLACED: Final = "replaced"
"""Each cluster keeps its objects below its id. It has one with this name once another cluster has taken over."""
_FORMS: Final = "s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///absolute/path"


class BucketUrl(NamedTuple):
    """The parts of a URL such as s3://bucket/prefix."""

    scheme: str
    name: str
    """Of the bucket or container. It is empty for a folder."""
    path: str
    """The absolute path of a folder, or the prefix inside a bucket. A prefix may be empty, and has no outer slashes."""

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses the URL of a bucket.

        :raises ValueError: the message does not repeat the text, which may hold a key.
        """
        if folder := re.fullmatch(r"file://(/[^?#]*[^/?#])/*", text):
            return cls("file", "", unquote(folder[1]))
        if re.search("[@?]", text):
            raise ValueError("the bucket's URL must have no credentials and no query; keys come from the environment")
        match = re.fullmatch(r"(s3|gs|az)://([a-z0-9][a-z0-9._-]*)((?:/(?!\.+(?:/|$))[\w.=-]+)*)/?", text, re.ASCII)
        if match is None:
            raise ValueError(f"the bucket's URL must be {_FORMS}; a prefix may have letters, digits and . _ = - /")
        return cls(match[1], match[2], match[3].lstrip("/"))
