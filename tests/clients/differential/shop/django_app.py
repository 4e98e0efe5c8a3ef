"""The shop in Django and Django REST framework."""

# Django must be configured before REST framework is imported.
from .django_store import DjangoStore  # isort: split

import json

from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import transaction
from django.http import HttpResponseRedirect, JsonResponse, StreamingHttpResponse
from django.template import engines
from django.template.response import SimpleTemplateResponse
from django.urls import path
from django.views import View
from rest_framework.decorators import api_view
from rest_framework.exceptions import APIException, Throttled
from rest_framework.response import Response
from rest_framework.views import APIView
from rest_framework.viewsets import ViewSet

from . import integration
from .layers import Layers
from .settings import PROCESS, build_all, route_asgi, route_wsgi

IS_ASGI = PROCESS["server"] == "uvicorn"
REST_VIEWS = ("api_view", "APIView", "ViewSet")
RESPONSES = {
    "JsonResponse": lambda receipt: JsonResponse(receipt, status=201),
    "redirect": lambda receipt: HttpResponseRedirect(f"/receipts/{receipt['run']}"),
    "TemplateResponse": lambda receipt: SimpleTemplateResponse(engines["django"].from_string("Receipt {{ run }}"), receipt),
    "StreamingHttpResponse": lambda receipt: StreamingHttpResponse(iter(["Receipt ", str(receipt["run"])])),
    "Response": lambda receipt: Response(receipt, status=201),
    "empty Response": lambda receipt: Response(status=204),
}


class Unavailable(APIException):
    status_code = 503


def build_view(options):
    is_rest = options["view"] in REST_VIEWS

    def order_of(request):
        return request.data if is_rest else json.loads(request.body)

    def fail(error):
        if options["failure"] == "return 503":
            return (Response if is_rest else JsonResponse)({"error": str(error)}, status=503)
        raise {"exception": error, "APIException": Unavailable(), "Throttled": Throttled()}[options["failure"]]

    layers = Layers(options, DjangoStore(options["transaction"]), RESPONSES[options["response"]], fail)

    def function(request):
        return layers.handle(order_of(request))

    async def async_function(request):
        return await layers.handle_async(order_of(request))

    def method(self, request):
        return layers.handle(order_of(request))

    entry = {"function": function, "api_view": function, "async function": async_function}.get(options["view"], method)
    entry = layers.decorate(entry, lambda request: order_of(request)["id"], lambda *args: order_of(args[-1]))
    match options["view"]:
        case "View":
            return type("Orders", (View,), {"post": entry}).as_view()
        case "APIView":
            return type("Orders", (APIView,), {"post": entry}).as_view()
        case "ViewSet":
            return type("Orders", (ViewSet,), {"create": entry}).as_view({"post": "create"})
        case "api_view":
            return api_view(["POST"])(entry)
    return entry


def build(name, options):
    view = build_view(options)
    urlpatterns.append(path(name, transaction.non_atomic_requests(view) if options["non_atomic_requests"] == "yes" else view))
    return integration.wrap_application(options, get_asgi_application() if IS_ASGI else get_wsgi_application(), is_asgi=IS_ASGI)


urlpatterns = []
application = (route_asgi if IS_ASGI else route_wsgi)(build_all(build))
