"""What the settings hide is gone, wherever it stands, and whatever the record looks like."""

from typing import Any

import pytest
from klamm.console.records.masks import ALL, HIDDEN, Mask, TopicMask, hide, mask_of, mask_of_record
from klamm.operations.dead_letters import origin_of
from klamm.proto.dead_letter_headers import dead_letter_headers


@pytest.mark.parametrize(
    ("content", "fields", "left"),
    [
        ({"email": "a@b", "id": 1}, {"email"}, {"email": HIDDEN, "id": 1}),
        ({"who": [{"Email": "a@b"}, {"email": {"of": 1}}]}, {"email"}, {"who": [{"Email": HIDDEN}, {"email": HIDDEN}]}),
        ({"card": {"number": 1}, "number": 2}, {"card.number"}, {"card": {"number": HIDDEN}, "number": 2}),
        ({"cards": [{"number": 1}]}, {"cards.number"}, {"cards": [{"number": HIDDEN}]}),
        ({"a.b": 1, "x": {"a": {"b": 1}}}, {"a.b"}, {"a.b": HIDDEN, "x": {"a": {"b": HIDDEN}}}),
        ({"my_email": 1}, {"email"}, {"my_email": 1}),
        ({"email": "a@b"}, {ALL}, HIDDEN),
        ("email=a@b", {"email"}, HIDDEN),
        (["a@b", [1], {"tags": ["x"]}], {"email"}, [HIDDEN, [HIDDEN], {"tags": ["x"]}]),
        ({"body": '{"email": "a@b", "id": 1}'}, {"body.email"}, {"body": '{"email": "***", "id": 1}'}),
        ({"body": '{"Email": "a@b', "line": "[INFO] up"}, {"email"}, {"body": HIDDEN, "line": "[INFO] up"}),
    ],
)
def test_fields(content: Any, fields: set[str], left: Any) -> None:
    assert hide(content, frozenset(fields)) == left


def test_what_is_nested_too_deeply_is_hidden() -> None:
    content: Any = "secret"
    for _ in range(900):
        content = [content]
    assert "secret" not in str(hide(content, frozenset(["email"])))


def test_all_masks_of_a_topic_count() -> None:
    masks = (
        Mask("customers-*", value=frozenset(["email"])),
        Mask("*", headers=frozenset(["token"])),
        Mask("other", key=frozenset([ALL])),
    )
    mask = mask_of("customers-eu", masks)
    assert mask == TopicMask(value=frozenset(["email"]), headers=frozenset(["token"]))
    assert mask.hides_header("Token") and not mask.hides_header("by")
    assert mask_of("customers", ()) == TopicMask()


@pytest.mark.work_for_users("Delivering a delayed record")
def test_a_mask_covers_delayed_records_and_dead_letters_of_dead_letters() -> None:
    masks = (Mask("pay", value=frozenset({"sum"})),)
    assert mask_of("pay.delayed", masks).value == mask_of("pay.ladder", masks).value == {"sum"}
    assert not mask_of("pay.other", masks).value
    headers: list[tuple[str, bytes | None]] = []
    for topic in ("pay.ladder", "dlq.first", "dlq.second"):
        headers = dead_letter_headers(
            headers, topic=topic, partition=0, offset=0, group_id="g", delivery_count=1, reason=""
        )
        assert mask_of_record("dlq.next", headers, masks).value == {"sum"}


@pytest.mark.parametrize(
    "card",
    [
        {"[shop.number]": "4111"},
        {"@type": "type.googleapis.com/google.protobuf.Struct", "value": {"number": "4111"}},
    ],
)
def test_protobufs_extensions_and_any_do_not_change_a_path(card):
    assert "4111" not in str(hide({"card": card}, frozenset(["card.number"])))


@pytest.mark.parametrize("topics", ["pay", "dlq.pay", "*"])
@pytest.mark.parametrize("part", [{"value": frozenset(["sum"])}, {"headers": frozenset([ALL])}])
def test_a_dead_letter_keeps_its_origin_and_loses_its_reason(topics, part):
    headers = dead_letter_headers(
        [("token", b"secret")], topic="pay", partition=1, offset=2, group_id="g", delivery_count=3, reason="sum is 7"
    )
    headers.append(("__dlq.errors.other", b"secret"))
    mask = mask_of_record("dlq.pay", headers, (Mask(topics, **part),))
    shown = [(name, HIDDEN if mask.hides_header(name) else data.decode()) for name, data in headers]
    assert origin_of(shown) == ("g", "pay", 1, 2, 3, HIDDEN)
    assert ("secret" in str(shown)) == ("headers" not in part)
