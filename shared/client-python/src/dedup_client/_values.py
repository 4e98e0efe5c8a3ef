"""Converts common Python types to plain JSON values, without importing optional libraries."""

import dataclasses
import json
import sys
from collections import deque
from collections.abc import Callable, Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from pathlib import PurePath
from typing import Any
from uuid import UUID

TAG = "$dedup"
"""Marks a stored value that is not plain JSON."""
SCALARS = frozenset((type(None), bool, int, float, str))
"""The exact types that JSON takes as they are. Testing for them inline saves a call for most items of a large result."""


def _extends(cls: type, module: str, name: str) -> bool:
    base = getattr(sys.modules.get(module), name, None)
    return base is not None and issubclass(cls, base)


extends: Callable[[type, str, str], bool] = lru_cache(maxsize=4096)(_extends)
"""Returns whether a class derives from the class with this module and name, in an optional library. No later import can change that."""


def is_model(cls: type) -> bool:
    """Returns whether `cls` is a model of Pydantic 1 or 2."""
    return extends(cls, "pydantic.main", "BaseModel") or extends(cls, "pydantic.v1.main", "BaseModel")


def is_django_model(cls: type) -> bool:
    return extends(cls, "django.db.models", "Model") and hasattr(cls, "_meta")


def is_mapped(cls: type) -> bool:
    """Returns whether `cls` is a model of SQLAlchemy or SQLModel."""
    return extends(type(getattr(cls, "__mapper__", None)), "sqlalchemy.orm", "Mapper")


def to_json(value: Any) -> Any:
    """Returns a value that `json.dumps` accepts, or raises `TypeError`."""
    match value:
        case Enum():
            return to_json(value.value)
        case None | str() | int() | float():
            return value
        case Mapping():
            return {
                key if type(key) is str else to_json(key): item if type(item) in SCALARS else to_json(item) for key, item in value.items()
            }
        case list() | tuple() | deque():
            return [item if type(item) in SCALARS else to_json(item) for item in value]
        case set() | frozenset():
            return sorted((to_json(item) for item in value), key=json.dumps)
        case Decimal() | UUID() | PurePath():
            return str(value)
        case date() | time():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()
    if dataclasses.is_dataclass(type(value)):
        return {field.name: to_json(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if is_model(type(value)):
        dump = getattr(value, "model_dump_json", None) or value.json
        return json.loads(dump(by_alias=True))
    raise TypeError(f"{type(value).__qualname__} cannot be encoded as JSON")
