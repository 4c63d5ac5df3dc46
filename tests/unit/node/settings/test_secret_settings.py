"""Which settings stay in the nodes."""

from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.node.settings.secret_settings import is_secret
from klamm.node.settings.setting import keys_of


def test_exactly_the_sensitive_settings_are_secret_by_their_names() -> None:
    for key in (*keys_of(BrokerConfig), *keys_of(ControllerConfig)):
        assert is_secret(key.name, "") == key.is_sensitive, key.name


def test_the_name_of_a_listener_does_not_count() -> None:
    assert not is_secret("listener.name.secret.max.connections", "5")
    assert is_secret("listener.name.open.plain.sasl.jaas.config", "")


def test_a_url_is_secret_only_with_a_login_or_a_query() -> None:
    assert is_secret("url", "https://ann:sesame@example.org")
    assert is_secret("url", "https://example.org/?key=sesame")
    assert not is_secret("url", "https://example.org/keys")
