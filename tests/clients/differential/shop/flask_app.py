"""The shop in Flask."""

from flask import Flask, abort, g, jsonify, redirect, request
from flask.views import MethodView
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy.pool import NullPool

from . import integration
from .layers import Layers
from .orders import TemporaryError
from .settings import build_all, route_wsgi
from .sqlalchemy_store import URL, SqlAlchemyStore

RESPONSES = {
    "dict": lambda receipt: receipt,
    "tuple": lambda receipt: (receipt, 201, {"Location": "/receipts"}),
    "Response": jsonify,
    "redirect": lambda receipt: redirect(f"/receipts/{receipt['run']}"),
    "generator": lambda receipt: (part for part in ("Receipt ", str(receipt["run"]))),
}


def add_database(app, options):
    style = options["transaction"]
    store = SqlAlchemyStore(options["database"], style, queries_first=options["query before the handler"] == "yes")
    if options["database"] == "Flask-SQLAlchemy":
        app.config["SQLALCHEMY_DATABASE_URI"] = URL
        isolation_level = "AUTOCOMMIT" if style == "autocommit" else "READ COMMITTED"
        store.current = SQLAlchemy(app, engine_options={"isolation_level": isolation_level, "poolclass": NullPool}).session
    else:
        store.current = lambda: g.db if "db" in g else g.setdefault("db", store.open())

    @app.after_request
    def commit(response):
        g.succeeded = response.status_code < 400
        if g.succeeded and style == "commit in after_request":
            store.current().commit()
        return response

    @app.teardown_request
    def close(error):
        try:
            if g.get("succeeded") and style == "commit in teardown_request":
                store.current().commit()
        except Exception:
            # Flask requires that teardown functions do not raise.
            app.logger.exception("the commit failed")
        finally:
            store.current().close()

    return store


def build(name, options):
    app = Flask(name)

    def fail(error):
        if options["failure"] == "return 503":
            return {"error": str(error)}, 503
        if options["failure"] == "abort(503)":
            abort(503)
        raise error

    if options["failure"] == "errorhandler":
        app.register_error_handler(TemporaryError, lambda error: ({"error": str(error)}, 503))
    layers = Layers(options, add_database(app, options), RESPONSES[options["response"]], fail)

    def function():
        return layers.handle(request.json)

    async def async_function():
        return await layers.handle_async(request.json)

    def method(self):
        return layers.handle(request.json)

    entry = {"function": function, "async function": async_function, "MethodView": method}[options["view"]]
    view = layers.decorate(entry, lambda: request.json["id"], lambda *_: request.json)
    if options["view"] == "MethodView":
        view = type("Orders", (MethodView,), {"post": view}).as_view("orders")
    app.add_url_rule(f"/{name}", view_func=view, methods=["POST"])
    app.wsgi_app = integration.wrap_application(options, app.wsgi_app)
    return app


application = route_wsgi(build_all(build))
