"""Has moved to `proto/testing/`, which brokers may import too."""

from ...proto.testing.seen_request import Outcome, SeenPartition, SeenRequest

__all__ = ["Outcome", "SeenPartition", "SeenRequest"]
