"""The WSGI middleware around Flask, served by three gunicorn workers with --preload."""

import sys

from dedup_client import Client, wsgi
from flask import Flask, Response, request
from gunicorn.app.wsgiapp import run

from protocol import CONFIG, METHODS, HandledError, background_task, broken_stream, call_back, connect, return_or_raise, wrap

app = Flask(__name__)
app.config["PROPAGATE_EXCEPTIONS"] = True
app.register_error_handler(HandledError, lambda error: error.args[0])
client = connect(Client)
# Opens a connection before the fork, which the workers must not share.
client.get_topic(CONFIG["topic"])
app.wsgi_app = wrap(wsgi, app.wsgi_app, client)


@app.route("/<path:path>", methods=METHODS)
def endpoint(path):
    delivery = request.headers["x-delivery"]
    plan = call_back(delivery, request.get_data())
    body = broken_stream(plan["body"]) if plan["action"] == "break_off" else plan["body"]
    response = Response(body, plan["status"], plan["headers"])
    if plan["action"] == "background":
        response.call_on_close(lambda: background_task(delivery))
    return return_or_raise(plan, response)


def serve(listener):
    sys.argv[1:] = ["--preload", "--workers=3", "--threads=16", "--no-control-socket", f"--bind=fd://{listener.detach()}", "wsgi_app:app"]
    run()
