"""Ties claims to the application's database transactions: a claim completes on commit and is released on rollback.

A handler's claim joins the transactions that are still open when it returns, if it wrote in them. If it wrote nowhere,
the claim joins those whose `with` block it ran in.

`watch` finds those transactions, `pending` holds the claims, and one module for each framework reports its events.
"""

from __future__ import annotations

import logging
import sys

from . import django, pending, sqlalchemy
from .pending import Transaction
from .watch import Watch

__all__ = ["Watch", "enclosing", "install", "pending"]

_uninstalled = {
    "django.db.backends.base.base": ("BaseDatabaseWrapper", django.install),
    "sqlalchemy": ("__version__", sqlalchemy.install_core),
    "sqlalchemy.orm": ("Session", sqlalchemy.install_orm),
}


def install() -> None:
    """Hooks into the frameworks that the application has imported by now. It imports none itself."""
    for name in list(_uninstalled):
        entry = _uninstalled.get(name)
        # The attribute shows that the import has got far enough. Only one thread's `pop` succeeds.
        if entry and hasattr(sys.modules.get(name), entry[0]) and _uninstalled.pop(name, None):
            try:
                entry[1]()
            except Exception:
                logging.getLogger("dedup_client").exception("this version of %s is not supported; claims will not wait for commits", name)


def enclosing() -> list[Transaction]:
    """Returns the transactions whose `with` block the calling thread or task is in."""
    install()
    return django.enclosing() + sqlalchemy.enclosing()
