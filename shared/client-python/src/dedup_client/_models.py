"""Django and SQLAlchemy objects in a result. Their fields may hold secrets, so only the class and primary key are stored."""

import dataclasses
import sys
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, nullcontext
from typing import Any

from ._values import SCALARS, is_django_model, is_mapped, is_model

_CONTAINERS = list, tuple, set, frozenset, deque


class LoadFailed(Exception):
    """The database's error is the cause. Unlike a result that cannot be decoded, it may pass."""


def is_instance(value: object) -> bool:
    # A lazy object, such as `request.user`, reports the class of what it wraps.
    return is_django_model(value.__class__) or is_mapped(type(value))


def primary_key(instance: Any) -> list[Any]:
    if is_mapped(type(instance)):
        parts = list(sys.modules["sqlalchemy"].inspect(instance).identity or [None])
    else:
        parts = [None] if instance._state.adding else list(instance.pk) if isinstance(instance.pk, tuple) else [instance.pk]
    # `bulk_create` may leave the id unset.
    if None in parts:
        raise TypeError(f"the {instance.__class__.__qualname__} has no row, or does not know its id; save it, or return other data")
    return parts


def find(value: object) -> list[Any]:
    """Returns the ORM objects in a value, in its containers, and in its dataclasses and Pydantic models."""
    pending: deque[Any] = deque([value] if "sqlalchemy.orm" in sys.modules or "django.db.models" in sys.modules else [])
    seen: dict[int, Any] = {}
    found = []
    while pending:
        if id(item := pending.popleft()) not in seen:
            seen[id(item)] = item
            if type(item) not in (dict, list) and is_instance(item):
                found.append(item)
            else:
                pending += [part for part in _parts(item) if type(part) not in SCALARS]
    return found


def _parts(value: object) -> Iterable[Any]:
    if isinstance(value, (dict, Mapping)):
        return value.values()
    if _has_fields(value):
        return _fields(value).values()
    return value if isinstance(value, _CONTAINERS) else ()


def as_references(value: Any) -> Any:
    """For a result that is stored as plain JSON. Replaces each ORM object with `{"model": ..., "pk": ...}`."""
    if is_instance(value):
        parts = primary_key(value)
        return {"model": value.__class__.__qualname__, "pk": parts[0] if len(parts) == 1 else parts}
    if not find(value):
        return value
    if isinstance(value, _CONTAINERS):
        return [as_references(item) for item in value]
    return {name: as_references(item) for name, item in (value if isinstance(value, Mapping) else _fields(value)).items()}


def django_alias(alias: str | None) -> str | None:
    """An alias that has been removed is left to the routers."""
    return alias if alias in sys.modules["django.db"].connections else None


def load_django(model: Any, alias: str | None, parts: list[Any]) -> Any:
    try:
        # The default manager may hide rows. Django itself loads related objects through this one.
        return model._base_manager.using(django_alias(alias)).get(pk=parts[0] if len(parts) == 1 else tuple(parts))
    except model.DoesNotExist:
        raise _gone(model) from None
    except sys.modules["django.db"].Error as error:
        raise LoadFailed from error


def load_sqlalchemy(cls: Any, parts: list[Any], sessions: Sequence[Any]) -> Any:
    # Flask-SQLAlchemy's models know their session.
    own = getattr(getattr(cls, "query", None), "session", None) if not sessions else None
    if own is None and len(sessions) != 1:
        raise TypeError(f"loading the {cls.__qualname__} needs exactly one session among the function's arguments; or return its id")
    session = own or sessions[0]
    try:
        # Closing a transaction expires nothing, and frees its connection.
        with nullcontext() if session.in_transaction() else closing(session.begin()), session.no_autoflush:
            row = session.get(cls, tuple(parts))
            if row is None:
                # On MySQL, only a locking read sees a row that is newer than the transaction's snapshot.
                row = session.get(cls, tuple(parts), with_for_update={"read": True})
    except sys.modules["sqlalchemy.exc"].SQLAlchemyError as error:
        raise LoadFailed from error
    if row is None:
        raise _gone(cls)
    return row


def _gone(cls: type) -> TypeError:
    return TypeError(f"the {cls.__qualname__} that it returned is no longer in the database")


def _has_fields(value: object) -> bool:
    return dataclasses.is_dataclass(type(value)) or is_model(type(value))


def _fields(value: Any) -> dict[str, Any]:
    """Leaves out the fields that a Pydantic model excludes from its JSON."""
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    declared = getattr(type(value), "model_fields", {})
    return {name: item for name, item in value if not getattr(declared.get(name), "exclude", False)}
