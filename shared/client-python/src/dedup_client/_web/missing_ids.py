"""Reports webhook deliveries without an id, which usually mean that the wrong source is configured."""

from __future__ import annotations

import itertools
import logging
import time

log = logging.getLogger("dedup_client")

WARNING_INTERVAL_S = 60.0


class MissingIds:
    def __init__(self, topic: str, *, rejected: bool) -> None:
        self._topic = topic
        self._consequence = "was rejected" if rejected else "is not deduplicated"
        self._counter = itertools.count(1)
        self._quiet_until = float("-inf")

    def report(self, source: str) -> None:
        count, now = next(self._counter), time.monotonic()
        if now >= self._quiet_until:
            self._quiet_until = now + WARNING_INTERVAL_S
            log.warning(
                "a webhook delivery for topic %s has no %s and %s (%d without an id so far); check where the sender puts its id",
                self._topic,
                source,
                self._consequence,
                count,
            )
