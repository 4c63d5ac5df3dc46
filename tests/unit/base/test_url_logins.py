"""Logins in the texts of errors."""

import pytest
from klamm.base.url_logins import hide_logins
from klamm.proto.dead_letter_headers import dead_letter_reason


@pytest.mark.parametrize(
    "login",
    ["ann:secret", ":secret", "token", "ann:p@ss", "ann:a/b#c?d", "ann@example.org:secret", "ann:it's", "ann:123"],
)
def test_a_login_is_hidden(login):
    text = "cannot reach 'postgresql+psycopg://{0}@db:5432/shop',redis://{0}@[::1]/0 or ann@example.org"
    assert hide_logins(text.format(login)) == text.format("***")


@pytest.mark.parametrize("query", ["user=ann&password=secret&ssl=1", "to=ann@example.org", "sig=a/b?c'd#e", "token"])
@pytest.mark.parametrize(
    "text",
    [
        "postgres://db?{}",
        "Client error '403 Forbidden' for url 'https://example.org/v1/pay?{}'",
        "Max retries exceeded with url: /v1/pay?{} (Caused by a timeout)",
    ],
)
def test_a_query_is_hidden(text, query):
    assert hide_logins(text.format(query)) == text.format("***")


@pytest.mark.parametrize(
    "text",
    [
        "https://example.org/@ann",
        "http://example.org:8080/users/ann@example.org",
        "http://[::1]:8080/@ann",
        "is https://example.org/pay down? Yes",
        "http://example.org:8080 refuses ann@example.org",
    ],
)
def test_other_texts_stay(text):
    assert hide_logins(text) == text


def test_a_reason_that_is_truncated_inside_a_login_keeps_nothing_of_it():
    reason = dead_letter_reason(f"{'x' * 980} https://ann:{'secret' * 50}@example.org/{'y' * 100}")
    assert len(reason) == 1000
    assert "secret" not in reason
