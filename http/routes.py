"""The agent's route table, which also drives request checks and the OpenAPI document."""

import importlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from moot import __version__
from moot.gossip.net.disk.thread import DiskThread
from moot.http.agent import ApiAgent
from moot.http.app import GET, PUT, App, Route
from moot.http.handlers.agent_api import LEADER_TIMEOUT, AgentApi, Regions
from moot.http.handlers.event_stream import StreamApi
from moot.http.handlers.moot_api import EventBody, KeyBody, MootApi, QueryBody, TagsBody
from moot.http.messages import Request, Response

SCHEMAS: Final = "#/components/schemas/{name}"
COMMON_PARAMETERS: Final = "stale wait index per_page"


def build_app(agent: ApiAgent, log: Callable[..., None] | None = None, leader_timeout: float = LEADER_TIMEOUT) -> App:
    """Build the API. Nomad's read endpoints accept cross-origin requests if the operator enables them."""
    nomad, moot, streams = AgentApi(agent, Regions(agent, leader_timeout)), MootApi(agent), StreamApi(agent)
    public = partial(Route, GET, needs_token=False, allows_cors=True)
    status = partial(public, checks_query=True)
    read, write = (partial(Route, methods, role="server") for methods in (GET, PUT))
    both = partial(Route, GET | PUT, allows_cors=True)
    routes = [
        status("/v1/agent/members", nomad.members, needs_token=True),
        both("/v1/agent/self", nomad.self_),
        write("/v1/agent/join", nomad.join, parameters="address", needs_token=False),
        write("/v1/agent/force-leave", nomad.force_leave, parameters="node prune"),
        both("/v1/agent/servers", nomad.servers, role="client", parameters="address", needs_token=False),
        status("/v1/agent/health", nomad.health, parameters="type"),
        Route(GET, "/v1/agent/monitor", streams.monitor, parameters="log_level log_json plain", needs_token=False),
        status("/v1/status/leader", nomad.leader, parameters="region"),
        status("/v1/status/peers", nomad.peers, parameters="region"),
        status("/v1/regions", nomad.regions),
        public("/v1/metrics", partial(metrics, agent, DiskThread()), parameters="format"),
        # moot's own endpoints
        Route(GET, "/v1/moot/agent", moot.agent),
        Route(PUT, "/v1/moot/leave", moot.leave),
        write("/v1/moot/join", moot.join, parameters="address"),
        write("/v1/moot/force-leave", moot.force_leave, parameters="name prune"),
        read("/v1/moot/view", moot.view),
        read("/v1/moot/events", streams.events, parameters="kind member after since follow"),
        write("/v1/moot/event", moot.event, body=EventBody),
        write("/v1/moot/query", moot.query, body=QueryBody),
        read("/v1/moot/keys", moot.keys, parameters="show"),
        write("/v1/moot/keys/install", partial(moot.change_keys, "install"), body=KeyBody),
        write("/v1/moot/keys/use", partial(moot.change_keys, "use"), body=KeyBody),
        write("/v1/moot/keys/remove", partial(moot.change_keys, "remove"), body=KeyBody),
        Route(GET | PUT, "/v1/moot/tags", moot.tags, role="server", body=TagsBody),
        read("/v1/moot/rtt", moot.round_trip, parameters="from to"),
        public("/ui/", moot.page),
    ]
    routes.append(Route(GET, "/v1/moot/openapi", partial(openapi, routes), needs_token=False))
    return App(agent, routes, log)


async def metrics(agent: ApiAgent, disk: DiskThread, request: Request) -> Response:
    """Show the metrics, as JSON or for Prometheus."""
    # prometheus_client takes 40 ms to load, and few agents need it
    await disk.run(importlib.import_module, "moot.http.handlers.metrics")
    from moot.http.handlers.metrics import respond

    return respond(agent, request)


async def openapi(routes: Sequence[Route], request: Request) -> object:
    """Describe these endpoints with OpenAPI.

    The summaries are the first lines of the handlers' docstrings.
    """
    bodies = [route.body for route in routes if route.body is not None]
    _, schemas = msgspec.json.schema_components(bodies, ref_template=SCHEMAS)
    return {
        "openapi": "3.1.0",
        "info": {"title": "moot", "version": __version__},
        "components": {
            "schemas": schemas,
            "securitySchemes": {"token": {"type": "apiKey", "in": "header", "name": "X-Nomad-Token"}},
        },
        "paths": {
            route.path: {method.lower(): _operation(route, method) for method in sorted(route.methods)}
            for route in routes
        },
    }


def _operation(route: Route, method: str) -> dict[str, object]:
    names = f"{route.parameters} pretty {COMMON_PARAMETERS if route.checks_query else ''}".split()
    schema = {"type": "array", "items": {"type": "string"}}
    operation: dict[str, object] = {
        "summary": (getattr(route.handler, "func", route.handler).__doc__ or "").partition("\n")[0],
        "parameters": [{"name": name, "in": "query", "schema": schema} for name in names],
        "responses": {"200": {"description": "success"}, "default": {"description": "the error as plain text"}},
    }
    if route.needs_token:
        operation["security"] = [{}, {"token": []}]
    if route.body is not None and method != "GET":
        reference = {"$ref": SCHEMAS.format(name=route.body.__name__)}
        operation["requestBody"] = {"required": True, "content": {"application/json": {"schema": reference}}}
    return operation
