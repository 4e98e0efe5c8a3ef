"""Finds the message data that must not be sent to the service."""

import json
from collections.abc import Sequence
from datetime import datetime

from ._missing_ids import find_missing_id
from ._web.claims import HttpClaim
from .errors import Problem
from .questions import Claim

# The service enforces its own, lower limit, but only for a value that fits in a request.
FIELD_BYTES_MAX = 64 * 1024


def find_unusable(claim: Claim) -> Problem | None:
    """An HTTP caller chooses its own keys, and only its own requests share them."""
    return find_unsendable(claim) or (None if isinstance(claim, HttpClaim) else find_missing_id(claim.key))


def find_unsendable(request: object, fields: Sequence[str] = ("key", "fingerprint", "sent_at")) -> Problem | None:
    """Finds message data for which the service would reject the whole request instead of one field."""
    for field in fields:
        value = getattr(request, field)
        if value is None or isinstance(value, datetime):
            continue
        try:
            text = value if isinstance(value, str) else json.dumps(value, allow_nan=False)
            if len(text.encode()) <= FIELD_BYTES_MAX:
                continue
            detail = f"{field} is too long"
        except TypeError, ValueError:
            detail = f"{field} is not valid Unicode, or has an unsupported type or value"
        return Problem(code="invalid-field", status=400, pointer=f"/{field}", applied="no", detail=detail)
    return None
