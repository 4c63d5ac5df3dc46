"""The traceback of a mistake in a call of the kit or of LocalCluster ends at the user's line."""

from collections.abc import Callable

import pytest
from klamm.client.config import parse_bootstrap_servers
from klamm.proto.errors import KafkaError
from klamm.testing import LocalCluster
from klamm.testing.options import parse_settings
from klamm.testing.short_traceback import shorten


@pytest.mark.parametrize(
    ("call", "is_shortened"),
    [
        (lambda: parse_settings(["no equals sign"]), True),
        (lambda: LocalCluster(brokers=-1), True),
        (lambda: parse_bootstrap_servers("host:no-port"), False),
    ],
    ids=["kit", "cluster", "sdk"],
)
def test_only_the_frames_of_the_kit_and_its_clusters_are_hidden(call: Callable[[], object], is_shortened: bool) -> None:
    error: pytest.ExceptionInfo[BaseException]
    with pytest.raises((ValueError, KafkaError)) as error:
        call()
    shorten(error)
    assert (str(error.traceback.filter(error)[-1].path) == __file__) == is_shortened
