"""The business logic. Each order says which step fails."""

from .settings import journal

CUSTOMER, UNKNOWN_CUSTOMER = 1, 2


class TemporaryError(Exception):
    """A failure that the application wants retried."""


class RequeueError(TemporaryError):
    """The handler did not run, and the message must be delivered again."""


class RejectedError(Exception):
    """The message can never be processed."""


def prepare(order):
    """The start of the handler. Returns the row to insert and the receipt."""
    run = journal.append(order["ref"], "runs")
    if order["failure"] == "handler always" or (order["failure"], run) == ("handler once", 1):
        raise TemporaryError("out of stock")
    customer = UNKNOWN_CUSTOMER if (order["failure"], run) == ("commit once", 1) else CUSTOMER
    return {"ref": order["ref"], "customer": customer}, {"run": run}


def audit(order):
    """A step after the handler."""
    if order["failure"] == "later step once" and journal.append(order["ref"], "audits") == 1:
        raise TemporaryError("the audit log is full")
