"""Serializes the results of `@idempotent` functions so that a replay has the same value and type."""

import dataclasses
import json
import math
from base64 import b64decode, b64encode
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import deepcopy
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path, PurePosixPath
from typing import Any, Protocol
from uuid import UUID
from zoneinfo import ZoneInfo

from . import _models, _stored_fields
from ._classes import ClassIndex, field_names, kind_of
from ._frameworks import build_response, build_rest_framework_response, is_rest_framework_response, rendered, split_rest_framework_response
from ._values import TAG, extends, is_mapped
from .results import StoredResult

_TEXT_TYPES = {
    cls.__name__: cls for cls in (Decimal, UUID, Fraction, float, complex, type(Path()), PurePosixPath, IPv4Address, IPv6Address)
}
_COLLECTIONS: dict[str, Any] = {cls.__name__: cls for cls in (tuple, set, frozenset, deque)}
_MAPPINGS: dict[str, Any] = {cls.__name__: cls for cls in (dict, frozendict, OrderedDict, Counter)}
_DEFAULT_FACTORIES: dict[str, Any] = {cls.__name__: cls for cls in (int, float, str, list, set, dict, Decimal)}
# Floats are missing, because JSON has no infinity or NaN.
_UNCHANGED = frozenset((type(None), str, int, bool))
_ONLY_STR = frozenset((str,))
# Unescaped text needs less of the size limit. `_encode` has already failed on a circular value.
_encode_json = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, check_circular=False).encode


class Serializer(Protocol):
    """Converts a function's result to and from its stored form. The `json` module is one example."""

    def dumps(self, value: Any, /) -> str | bytes: ...

    def loads(self, data: bytes, /) -> Any: ...


class TypedJson:
    """The default serializer. JSON values are stored unchanged, and others as `{"$dedup": [kind, data, ...]}`.

    It supports bytes, tuples, sets, dicts, `Decimal`, `UUID`, `Path`, dates and times, enums, named tuples, dataclasses, Pydantic
    models, and the objects of Django and SQLAlchemy, at any depth. It stores private and excluded fields too, but refuses a `SecretStr`.

    Objects are rebuilt without their constructors and validators, which could change the value a second time. The exception is a model
    with one of Pydantic's own field types, such as a URL. Nothing is unpickled or imported, so the class must already be loaded. If the
    return annotation names the class, you can move or rename it. Give new fields a default, because older results lack them.

    An ORM object is stored as its class and primary key, and a duplicate loads its current row, without annotations or related objects.
    SQLAlchemy's need a session among the function's arguments or in `Inbox(session=...)`, except with Flask-SQLAlchemy. A duplicate raises
    `ResultUnavailable` if there is none, or if the row has been deleted. A `QuerySet` or an unsaved object is not stored.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._classes = ClassIndex(function)

    def dumps(self, value: Any, /) -> str:
        """Encodes a value as JSON with type tags. Raises `TypeError` for an unsupported type."""
        # Only lone surrogates need escapes.
        return _encode_json(self._encode(value)).encode(errors="backslashreplace").decode()

    def loads(self, data: bytes, /, sessions: Sequence[Any] = ()) -> Any:
        """Rebuilds a value from the output of `dumps`. It loads SQLAlchemy's objects through the one session in `sessions`."""
        numbered: dict[int, Any] = {}
        return json.loads(data, object_hook=lambda members: self._build(members[TAG], sessions, numbered) if TAG in members else members)

    def _encode(self, value: Any) -> Any:
        cls = type(value)
        if cls in _UNCHANGED or (cls is float and math.isfinite(value)):
            return value
        if cls is list:
            return [item if type(item) in _UNCHANGED else self._encode(item) for item in value]
        if cls is dict and TAG not in value and _ONLY_STR.issuperset(map(type, value)):
            return {key: item if type(item) in _UNCHANGED else self._encode(item) for key, item in value.items()}
        try:
            return {TAG: self._encode(_split_builtin(value) or self._split_object(value))}
        except TypeError:
            # Pydantic knows more field types, such as URLs, but its JSON can lose information.
            if kind_of(cls) == "model" and hasattr(cls, "model_validate_json") and not _models.find(value):
                text = value.model_dump_json(by_alias=True, round_trip=True)
                if cls.model_validate_json(text) == value:
                    return {TAG: ["model-json", self._classes.remember(cls), text]}
            raise

    def _split_object(self, value: Any) -> list[Any]:
        kind = kind_of(type(value))
        if is_mapped(type(value)):
            return ["sqlalchemy-key", kind, self._classes.remember(type(value)), _models.primary_key(value)]
        if _models.is_instance(value):
            # Django parses the text of a key whose type only its field knows.
            parts = [part if type(part) in (int, str, bytes) else str(part) for part in _models.primary_key(value)]
            return ["django-key", value._meta.label, value._state.db, parts]
        if extends(type(value), "django.db.models", "QuerySet"):
            raise TypeError("a QuerySet is a query, not its result; return list(queryset)")
        if kind is None:
            raise TypeError(f"{type(value).__qualname__} is not supported; pass serializer= to @idempotent")
        head = [kind, self._classes.remember(type(value))]
        if kind == "enum":
            return [*head, value.value]
        if is_rest_framework_response(type(value)):
            return ["rest-framework-response", *split_rest_framework_response(value)]
        if kind == "response":
            return [*head, StoredResult.encode(rendered(value))]
        fields = {name: getattr(value, name) for name in field_names(type(value))}
        if kind == "model":
            explicit = value.model_fields_set if hasattr(value, "model_fields_set") else value.__fields_set__
            return [*head, dict(_model_state(value), **fields), sorted(explicit), getattr(value, "__pydantic_private__", None) or {}]
        derived = {name: item for name, item in getattr(value, "__dict__", {}).items() if not name.startswith("__")}
        return [*head, derived | fields]

    def _build(self, parts: list[Any], sessions: Sequence[Any], numbered: dict[int, Any]) -> Any:
        match parts:
            case ["django-key", label, alias, key]:
                return _models.load_django(self._classes.find_django_model(label, None), alias, key)
            case ["sqlalchemy-key", kind, name, key]:
                return _models.load_sqlalchemy(self._classes.find(kind, name, None), key, sessions)
            case ["enum", name, value]:
                return self._classes.find("enum", name)(value)
            case ["namedtuple", name, fields]:
                cls = self._classes.find("namedtuple", name, fields)
                return cls._make((cls._field_defaults | fields)[field] for field in cls._fields)
            case ["dataclass", name, fields]:
                return _build_dataclass(self._classes.find("dataclass", name, fields), fields)
            case ["row", name, values]:
                return _stored_fields.sqlalchemy_row(self._classes.find("row", name), values)
            case ["django-row", number, label, alias, values, texts]:
                model = self._classes.find_django_model(label, [*values, *texts])
                return numbered.setdefault(number, _stored_fields.django_instance(model, alias, values, texts))
            case ["django-reference", number]:
                return numbered[number]
            case ["django-additions", *arguments]:
                return _stored_fields.add_loaded(*arguments)
            case ["django-choice", name, value]:
                # The class may have moved with its model, or gone with its field. Django itself loads only the plain value.
                with suppress(TypeError, ValueError):
                    return self._classes.find("enum", name)(value)
                return value
            case ["model", name, fields, explicit, private]:
                return _build_model(self._classes.find("model", name, fields), fields, set(explicit), private)
            case ["model-json", name, text]:
                return self._classes.find("model", name).model_validate_json(text)
            case ["rest-framework-response", *arguments]:
                return build_rest_framework_response(*arguments)
            case ["response", name, stored]:
                headers = stored.headers | ({"content-type": stored.media_type} if stored.media_type else {})
                return build_response(self._classes.find("response", name), stored.body, stored.status, headers)
        return _build_builtin(parts)


def _split_builtin(value: Any) -> list[Any] | None:
    cls = type(value)
    name = cls.__name__
    if _TEXT_TYPES.get(name) is cls or cls is date:
        return [name, str(value)]
    if _COLLECTIONS.get(name) is cls:
        return [name, list(value)]
    if _MAPPINGS.get(name) is cls:
        return [name, [list(pair) for pair in value.items()]]
    if cls is defaultdict and value.default_factory in _DEFAULT_FACTORIES.values():
        return [name, dict(value), value.default_factory.__name__]
    if cls in (bytes, bytearray):
        return [name, b64encode(value).decode()]
    if cls in (datetime, time):
        return [name, value.isoformat(), value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None, value.fold]
    if cls is timedelta:
        return [name, value.days, value.seconds, value.microseconds]
    return [name, value.write()] if cls is StoredResult else None


def _build_builtin(parts: list[Any]) -> Any:
    match parts:
        case [name, text] if name in _TEXT_TYPES:
            return _TEXT_TYPES[name](text)
        case [name, items] if name in _COLLECTIONS:
            return _COLLECTIONS[name](items)
        case [name, pairs] if name in _MAPPINGS:
            return _MAPPINGS[name](dict(pairs))
        case ["defaultdict", items, factory]:
            return defaultdict(_DEFAULT_FACTORIES[factory], items)
        case ["bytes", text]:
            return b64decode(text)
        case ["bytearray", text]:
            return bytearray(b64decode(text))
        case ["date", text]:
            return date.fromisoformat(text)
        case ["datetime" | "time" as name, text, zone, fold]:
            moment = datetime.fromisoformat(text) if name == "datetime" else time.fromisoformat(text)
            return moment.replace(tzinfo=ZoneInfo(zone) if zone else moment.tzinfo, fold=fold)
        case ["timedelta", days, seconds, microseconds]:
            return timedelta(days, seconds, microseconds)
        case ["StoredResult", wire]:
            return StoredResult.read(wire)
    raise TypeError(f"unknown kind of stored value: {parts[0]!r}")


def _build_dataclass(cls: Any, stored: dict[str, Any]) -> Any:
    for field in dataclasses.fields(cls):
        if field.name not in stored:
            stored[field.name] = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
        if stored[field.name] is dataclasses.MISSING:
            raise TypeError(f"the stored {cls.__name__} has no field {field.name}; give the field a default")
    value = object.__new__(cls)
    for name in field_names(cls):
        object.__setattr__(value, name, stored.pop(name))
    getattr(value, "__dict__", {}).update(stored)
    return value


def _model_state(model: Any) -> dict[str, Any]:
    """Includes the undeclared fields of a model with `extra="allow"`."""
    return getattr(model, "__pydantic_extra__", vars(model)) or {}


def _build_model(cls: Any, stored: dict[str, Any], explicit: set[str], private: dict[str, Any]) -> Any:
    if is_mapped(cls) and _stored_fields.has_primary_key(cls, stored) and stored.keys() >= set(field_names(cls)):
        model = _stored_fields.sqlalchemy_row(cls, stored)
        object.__setattr__(model, "__pydantic_fields_set__", explicit)
        object.__setattr__(model, "__pydantic_private__", private or None)
    else:
        model = (getattr(cls, "model_construct", None) or cls.construct)(_fields_set=explicit, **deepcopy(stored))
    for name in field_names(cls):
        if name in stored:
            # Construction reads aliases first and runs `model_post_init`. Either can change a stored value.
            vars(model)[name] = stored[name]
        elif name not in vars(model):
            raise TypeError(f"the stored {cls.__name__} has no field {name}; give the field a default")
    if getattr(model, "__pydantic_private__", None) is not None:
        model.__pydantic_private__.update(private)
    return model
