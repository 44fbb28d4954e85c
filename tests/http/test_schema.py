"""The responses of real agents conform to the schemas in their OpenAPI document."""

import json
import re
import signal
from collections.abc import Mapping
from typing import Any

import pytest

from moot.http.client.api import ApiError, Query
from tests.support.agents import KEY, OTHER_KEY, Agent, Pool
from tests.support.processes import until

JSON_TYPES: Mapping[str, tuple[type, ...]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "integer": (int,),
    "number": (int, float),
    "string": (str,),
    "array": (list,),
    "object": (dict,),
}
CHECKED = {"$ref", "anyOf", "type", "enum", "pattern", "minLength", "items", "required", "properties"}
CHECKED |= {"additionalProperties", "propertyNames"}
ANNOTATIONS = {"title", "description", "default", "discriminator"}


class Mismatch(AssertionError):
    pass


class Validator:
    """Checks values against the part of JSON Schema that the document uses.

    It is stricter than the standard: an object must not have keys that its schema does not list.
    """

    def __init__(self, components: Mapping[str, Any]) -> None:
        self._components = components

    def check(self, value: object, schema: Mapping[str, Any], where: str) -> set[str]:
        """Return the names of the components that describe parts of the value. Raises Mismatch."""
        assert schema.keys() <= CHECKED | ANNOTATIONS, "this test does not know a keyword"
        if "$ref" in schema:
            name = schema["$ref"].removeprefix("#/components/schemas/")
            return {name} | self.check(value, self._components[name], where)
        if "anyOf" in schema:
            return self._check_any(value, schema["anyOf"], where)
        if "type" in schema and type(value) not in JSON_TYPES[schema["type"]]:
            raise Mismatch(f"{where}: {value!r} is not of type {schema['type']}")
        if "enum" in schema and value not in schema["enum"]:
            raise Mismatch(f"{where}: {value!r} is not one of {schema['enum']}")
        used: set[str] = set()
        match value:
            case str() if len(value) < schema.get("minLength", 0) or not re.search(schema.get("pattern", ""), value):
                raise Mismatch(f"{where}: {value!r} has the wrong format")
            case list():
                for item in value:
                    used |= self.check(item, schema.get("items", {}), f"{where}[]")
            case dict():
                used |= self._check_object(value, schema, where)
        return used

    def _check_any(self, value: object, alternatives: list[Any], where: str) -> set[str]:
        errors = []
        for schema in alternatives:
            try:
                return self.check(value, schema, where)
            except Mismatch as error:
                errors.append(str(error))
        raise Mismatch("; ".join(errors))

    def _check_object(self, value: dict[str, object], schema: Mapping[str, Any], where: str) -> set[str]:
        if missing := set(schema.get("required", ())) - value.keys():
            raise Mismatch(f"{where} lacks {missing}")
        used: set[str] = set()
        for key, item in value.items():
            used |= self.check(key, schema.get("propertyNames", {}), f"a key of {where}")
            if "properties" not in schema:
                used |= self.check(item, schema.get("additionalProperties", {}), f"{where}.{key}")
            elif key in schema["properties"]:
                used |= self.check(item, schema["properties"][key], f"{where}.{key}")
            else:
                raise Mismatch(f"{where} has the undocumented key {key}")
        return used


class CheckedApi:
    """Sends requests to an agent, checks the bodies against its document, and notes what has been covered."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent
        self.document = json.loads(agent.api.request("GET", "/v1/moot/openapi"))
        self.validator = Validator(self.document["components"]["schemas"])
        self.paths: set[str] = set()
        self.components: set[str] = set()

    def send(self, method: str, path: str, query: Query = (), body: object = None, status: int = 200) -> list[Any]:
        """Return the JSON values in the response: one, or the items of a stream."""
        try:
            raw = self._agent.api.request(method, path, query, body=body)
            assert status == 200
        except ApiError as error:
            if error.status != status:
                raise
            raw = error.body.encode()
        if body is not None:
            request = self.document["paths"][path][method.lower()]["requestBody"]["content"]["application/json"]
            self.components |= self.validator.check(body, request["schema"], f"the request to {path}")
        return self.check(method, path, raw, status)

    def check(self, method: str, path: str, raw: bytes, status: int = 200) -> list[Any]:
        response = self.document["paths"][path][method.lower()]["responses"][str(status)]
        ((media_type, content),) = response["content"].items()
        pattern = rb"^data: (.*)" if media_type == "text/event-stream" else rb"^.+"
        values = [json.loads(line) for line in re.findall(pattern, raw, re.MULTILINE)]
        assert values, f"{path} sent nothing to check"
        for value in values:
            self.components |= self.validator.check(value, content["schema"], path)
        self.paths.add(path)
        return values


def read_nomads_endpoints(api: CheckedApi, other: Agent) -> None:
    api.send("PUT", "/v1/agent/join", {"address": other.started["gossip"]})
    for path in (
        "agent/members",
        "agent/self",
        "agent/health",
        "status/leader",
        "status/peers",
        "regions",
        "metrics",
    ):
        api.send("GET", f"/v1/{path}")
    api.send("GET", "/v1/agent/health", {"type": "client"}, status=500)


def use_a_healthy_pool(api: CheckedApi, other: Agent) -> None:
    api.send("GET", "/v1/moot/product")
    api.send("GET", "/v1/moot/openapi")
    api.send("PUT", "/v1/moot/join", {"address": [other.started["gossip"], "127.0.0.1:9"]})
    api.send("PUT", "/v1/moot/tags", body={"set": {"rack": "7"}})
    api.send("GET", "/v1/moot/tags")
    api.send("GET", "/v1/moot/rtt", {"from": "a.global"})
    api.send("PUT", "/v1/moot/event", body={"name": "deploy", "text": "v7"})
    api.send("PUT", "/v1/moot/query", body={"name": "load", "nodes": ["a.global"], "timeout": 30})
    api.send("PUT", "/v1/moot/force-leave", {"name": ["a.global", "nobody"]})
    api.send("PUT", "/v1/moot/keys/use", body={"key": OTHER_KEY}, status=409)
    api.send("PUT", "/v1/moot/keys/install", body={"key": OTHER_KEY})
    api.send("GET", "/v1/moot/keys", {"show": 1})
    api.send("PUT", "/v1/moot/keys/use", body={"key": KEY, "force": True})
    api.send("PUT", "/v1/moot/keys/remove", body={"key": OTHER_KEY, "force": True})


@pytest.mark.slow
@pytest.mark.live
def test_every_response_conforms_to_its_schema() -> None:
    with Pool() as pool:
        handler = "query:load=echo 0.5"
        agent = pool.start("a", 1, "--encrypt", KEY, "--event-handler", handler, "--retry-join", "127.0.0.1:9")
        api = CheckedApi(agent)
        until(lambda: api.send("GET", "/v1/moot/agent")[0]["join_errors"] != {}, "a failed join")
        other = pool.start("b", 2, "--encrypt", KEY)
        pool.join()
        read_nomads_endpoints(api, other)
        use_a_healthy_pool(api, other)

        other.process.send_signal(signal.SIGSTOP)
        until(lambda: api.send("GET", "/v1/moot/view")[0]["members"][1]["suspicion"] is not None, "a suspicion")
        until(lambda: api.send("GET", "/v1/moot/agent")[0]["key_wait"] is not None, "the failure")
        api.send("PUT", "/v1/moot/keys/install", body={"key": OTHER_KEY}, status=409)
        other.process.send_signal(signal.SIGCONT)
        until(lambda: api.send("GET", "/v1/moot/agent")[0]["key_wait"] is None, "the return")
        events = api.send("GET", "/v1/moot/events", {"after": "bad.1", "follow": "false"})
        assert {"gap", "joined", "updated", "user-event", "query", "suspected"} <= {event["kind"] for event in events}
        api.send("PUT", "/v1/moot/leave")

    assert {path for path in api.document["paths"] if path.startswith("/v1/moot/")} - api.paths == set()
    # An agent aborts a query only when it stops; test_moot_api.py checks that line.
    assert api.document["components"]["schemas"].keys() - api.components == {"QueryAborted"}
    for wrong in (b"{}", b"[]", b'{"gossip_name": 1}', b'{"gossip_name": "a", "more": 1}'):
        with pytest.raises(Mismatch):
            api.check("PUT", "/v1/moot/leave", wrong)
