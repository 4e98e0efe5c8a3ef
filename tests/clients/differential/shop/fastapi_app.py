"""The shop in FastAPI."""

from typing import Annotated, Any

from fastapi import Depends, FastAPI, HTTPException
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel

from . import integration
from .layers import Layers
from .orders import TemporaryError
from .settings import build_all, route_asgi
from .sqlalchemy_store import AsyncSqlAlchemyStore, SqlAlchemyStore


class Receipt(BaseModel):
    run: int


RESPONSES = {
    "dict": lambda receipt: receipt,
    "model": lambda receipt: Receipt(**receipt),
    "None": lambda receipt: None,
    "JSONResponse": lambda receipt: JSONResponse(receipt, 201),
    "StreamingResponse": lambda receipt: StreamingResponse(iter(["Receipt ", str(receipt["run"])])),
}


def database_dependency(store):
    commits = store.style.startswith("commit after yield")

    def get_db():
        with store.open() as db:
            yield db
            if commits:
                db.commit()

    async def get_async_db():
        async with store.open() as db:
            yield db
            if commits:
                await db.commit()

    scope = "function" if 'scope="function"' in store.style else "request"
    return Depends(get_async_db if isinstance(store, AsyncSqlAlchemyStore) else get_db, scope=scope)


def build(name, options):
    app = FastAPI(openapi_url=None)

    def fail(error):
        if options["failure"] == "return 503":
            return JSONResponse({"error": str(error)}, 503)
        raise HTTPException(503) if options["failure"] == "HTTPException" else error

    if options["failure"] == "exception_handler":
        app.add_exception_handler(TemporaryError, lambda request, error: JSONResponse({"error": str(error)}, 503))
        app.add_exception_handler(Exception, lambda request, error: JSONResponse({"error": "internal"}, 500))
    store_class = AsyncSqlAlchemyStore if options["database"].startswith("Async") else SqlAlchemyStore
    store = store_class(options["database"], options["transaction"], queries_first=options["query before the handler"] == "yes")
    layers = Layers(options, store, RESPONSES[options["response"]], fail)
    database = Annotated[Any, database_dependency(store)]

    def function(order: dict, db: database):
        return layers.handle(order, db)

    async def async_function(order: dict, db: database):
        return await layers.handle_async(order, db)

    view = layers.decorate(async_function if layers.is_async else function, "order.id", lambda order, db: order)
    app.post(f"/{name}", status_code=201)(view)
    if found := integration.middleware(options, is_asgi=True):
        app.add_middleware(found[0], **found[1])
    # Starlette would otherwise create the middleware on the first request, too late to refuse at startup.
    app.middleware_stack = app.build_middleware_stack()
    return app


application = route_asgi(build_all(build))
