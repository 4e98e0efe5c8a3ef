"""What a decorated function says when a duplicate cannot get its result."""

import json
from types import SimpleNamespace
from typing import Any

import pytest
from testkit import DEDUP_BIN, run

from dedup_client import ResultUnavailable


def test_the_first_call_names_the_way_to_do_without_a_result(consumer, caplog):
    function = consumer.decorate(None)(lambda name: object())
    function("a")
    assert "annotate the function with `-> None`" in caplog.text
    with pytest.raises(ResultUnavailable, match="could not be encoded"):
        function("a")


@pytest.mark.parametrize("first", [object(), "x" * 100_000, "text"], ids=["unsupported", "large", "undecodable"])
def test_a_function_without_a_result_skips_duplicates_whatever_was_stored(consumer, first):
    @consumer.decorate(None)
    def function(name) -> None:
        pytest.fail("the duplicate ran")

    consumer.decorate(None, serializer=SimpleNamespace(dumps=str) if first == "text" else None)(lambda name: first)("a")
    assert function("a") is None


def test_a_function_without_a_result_gets_no_warning(consumer, caplog):
    @consumer.decorate(None)
    def function(name) -> None:
        return value

    value = object()
    assert ([function("a"), function("a")], caplog.messages) == ([value, None], [])


def test_a_result_that_was_too_large(consumer):
    function = consumer.decorate(None)(lambda name: "x" * 100_000)
    function("a")
    with pytest.raises(ResultUnavailable, match="has expired, or was too large"):
        function("a")


def test_a_result_that_is_too_large_to_send(consumer):
    function = consumer.decorate(None)(lambda name: "x" * 20_000_000)
    function("a")
    with pytest.raises(ResultUnavailable, match="too large"):
        function("a")


def test_a_topic_that_keeps_no_results(consumer):
    consumer.topic = f"no-results-{consumer.group}"
    consumer.client.put_topic(consumer.topic, {"window_ms": 600_000, "pinned_region": "eu", "keep_results_ms": 0})
    function = consumer.decorate(None)(lambda name: 1)
    function("a")
    with pytest.raises(ResultUnavailable, match="keep_results_ms"):
        function("a")


def test_an_archived_result(archiving):
    consumer, archive = archiving
    function = consumer.decorate(None)(lambda name: 1)
    function("a")
    archive()
    with pytest.raises(ResultUnavailable, match="has expired"):
        function("a")


def test_a_key_that_an_operator_has_resolved(consumer, hold_topic):
    consumer.topic = hold_topic
    function = consumer.decorate(None)(lambda name: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        function("a")
    consumer.operate("resolve", key="a", **{"as": "succeeded"})
    with pytest.raises(ResultUnavailable, match="an operator resolved") as raised:
        function("a")
    assert "expired" not in str(raised.value)


@pytest.mark.parametrize("result", ['{"a":1}', "null"])
def test_a_duplicate_gets_the_result_that_an_operator_has_stored(consumer: Any, hold_topic: str, result: str) -> None:
    consumer.topic = hold_topic
    function = consumer.decorate(None)(lambda name: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        function("a")
    key = "--url", consumer.url, "--topic", hold_topic, "--group", consumer.group, "a"
    run(DEDUP_BIN, "keys", "resolve", *key, "--as", "succeeded", "--reason", "it was paid", "--result", result)
    assert function("a") == json.loads(result)
