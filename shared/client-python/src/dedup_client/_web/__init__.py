"""Implements docs/reference/http-idempotency.md for the ASGI middleware, the WSGI middleware and `http_api`."""
