"""Lets a Celery task wait for its key without failing, and without using the retries that are meant for its own errors."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

from .call_errors import ConfigurationError, IdempotencyError, RetryLater
from .once import log

DELAY_S_MIN = 1.0
DELAY_S_MAX = 60.0
MISCONFIGURED_DELAY_S = 10.0


def postpone(function: Callable[..., Any], error: IdempotencyError) -> None:
    """If a worker is running `function` as a task and the task must wait, sends the task again and raises Celery's `Retry`."""
    state = sys.modules.get("celery._state")
    task = state.get_current_task() if state else None
    if task is None or task.request.called_directly or task.request.is_eager or inspect.unwrap(task.run) is not inspect.unwrap(function):
        return
    if isinstance(error, RetryLater):
        delay_s = min(max(error.retry_after_ms / 1000, DELAY_S_MIN), DELAY_S_MAX)
    elif isinstance(error, ConfigurationError):
        log.error("%s; the task waits until this is fixed", error)
        delay_s = MISCONFIGURED_DELAY_S
    else:
        return
    exceptions = sys.modules["celery.exceptions"]
    # Unlike `task.retry`, this keeps the retry count.
    signature = task.signature_from_request(countdown=delay_s, retries=task.request.retries)
    try:
        signature.apply_async()
    except Exception as failure:
        raise exceptions.Reject(failure, requeue=True) from failure
    raise exceptions.Retry(exc=error, when=delay_s, sig=signature)
