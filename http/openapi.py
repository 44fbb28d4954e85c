"""Builds the OpenAPI document from the route table, and from the handlers' docstrings and return types."""

from collections.abc import Mapping, Sequence
from types import NoneType, UnionType
from typing import Final, get_args, get_type_hints

import msgspec

from moot import __version__
from moot.http.app import Content, Route, by_path_and_method
from moot.http.messages import JSON, Response

COMMON_PARAMETERS: Final = ("stale", "wait", "index", "per_page")

Schemas = Mapping[object, dict[str, object]]
"""The JSON schema of each type. For a struct, it is a reference to the document's components."""


def document(routes: Sequence[Route]) -> dict[str, object]:
    """Describe the routes in OpenAPI 3.1."""
    kinds: list[object] = [route.body for route in routes if route.body is not None]
    kinds += [content.kind for route in routes for content in _responses(route).values() if content is not None]
    references, components = msgspec.json.schema_components(kinds, ref_template="#/components/schemas/{name}")
    schemas = dict(zip(kinds, references, strict=True))
    return {
        "openapi": "3.1.0",
        "info": {"title": "moot", "version": __version__},
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "apiKey", "in": "header", "name": "X-Nomad-Token"}},
        },
        "paths": {
            path: {method.lower(): _operation(route, method, schemas) for method, route in methods.items()}
            for path, methods in by_path_and_method(routes).items()
        },
    }


def _responses(route: Route) -> dict[int, Content | None]:
    """The content of a route's responses by status, apart from plain-text errors. None is an empty body."""
    return {200: route.sends or _returned(route), **route.errors}


def _returned(route: Route) -> Content | None:
    """The JSON that a handler returns, according to its annotation."""
    annotation = get_type_hints(route.handler)["return"]
    assert annotation is not Response, f"{route.path} returns a Response, so its route needs `sends`"
    alternatives = get_args(annotation) if isinstance(annotation, UnionType) else [annotation]
    kinds = [kind for kind in alternatives if kind not in (Response, NoneType)]
    if not kinds:
        return None
    (kind,) = kinds
    return Content(JSON, kind)


def _operation(route: Route, method: str, schemas: Schemas) -> dict[str, object]:
    names = [*route.parameters, "pretty"]
    if route.checks_query:
        names += COMMON_PARAMETERS
    strings = {"type": "array", "items": {"type": "string"}}
    responses = {str(status): _response(content, schemas) for status, content in _responses(route).items()}
    operation: dict[str, object] = {
        "summary": (route.handler.__doc__ or "").partition("\n")[0],
        "parameters": [{"name": name, "in": "query", "schema": strings} for name in names],
        "responses": {**responses, "default": {"description": "the error as plain text"}},
    }
    if route.token_check != "none":
        operation["security"] = [{}, {"token": []}]
    if route.body is not None and method != "GET":
        operation["requestBody"] = {"required": True, "content": {JSON: {"schema": schemas[route.body]}}}
    return operation


def _response(content: Content | None, schemas: Schemas) -> dict[str, object]:
    if content is None:
        return {"description": "success, with an empty body"}
    return {"description": content.description, "content": {content.media_type: {"schema": schemas[content.kind]}}}
