"""Keeps a client without an address from using another cluster than that of the running test.

Such a client reads the environment when it is created. If that happens at import, before the fixture `klamm` has set
the variables, it gets the cluster of the developer's shell, or that of `klamm up`.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from ...proto.errors import KafkaConfigurationError
from ..environment import BOOTSTRAP_SERVERS_VARIABLE, choose_for_tests, is_chosen_for_tests, share_a_broker

_allowed: Callable[[], str] | None = None  # returns the addresses of the running test's cluster
_test_count = 0


class WrongClusterError(KafkaConfigurationError):
    """A client without an address would use another cluster than that of the test."""


@contextmanager
def only_cluster(addresses: str, started: Callable[[], Iterable[str]] = tuple) -> Iterator[None]:
    """Limits the clients without an address to these brokers and registries, which are separated by commas.

    `started` returns the addresses of servers that start during the test.
    """
    global _allowed, _test_count

    def allowed() -> str:
        return ",".join((addresses, *started()))

    choose_for_tests(addresses)
    outer = _allowed
    _allowed = allowed
    _test_count += 1
    try:
        yield
    finally:
        _allowed = outer


class FixtureGuard:
    """Decides whether one client may use its cluster.

    :param addresses: those that the client has taken from the environment, or None if the program has named them
    """

    def __init__(self, addresses: str | None) -> None:
        self._addresses = addresses
        self._test_count_at_first_use: int | None = None

    def refusal(self) -> WrongClusterError | None:
        """Returns the error for a client that may not send anything now."""
        if self._addresses is None or self._is_allowed(self._addresses):
            return None
        return WrongClusterError(
            f"this client would use {self._addresses}, which is not the cluster of the fixture klamm. Create the "
            f'client in the test, or add klamm_env = ["{BOOTSTRAP_SERVERS_VARIABLE}"] to the configuration of pytest, '
            "which gives the default cluster to clients that are created at import. To use another cluster on "
            "purpose, pass its address"
        )

    def check(self) -> None:
        """Checks that the client may send.

        :raises WrongClusterError: it may not
        """
        if (error := self.refusal()) is not None:
            raise error

    def _is_allowed(self, addresses: str) -> bool:
        if (allowed := _allowed) is not None:
            return share_a_broker(addresses, allowed())
        if self._test_count_at_first_use is None:
            self._test_count_at_first_use = _test_count
        # A client that was connected during a test may still hold records of that test.
        return self._test_count_at_first_use == _test_count or is_chosen_for_tests(addresses)
