"""Compares requests with a daemon's OpenAPI document. The node ignores unknown parameters, so no other test would notice them."""

import httpx


class Contract:
    def __init__(self, url):
        self.document = httpx.get(f"{url}/openapi.json", trust_env=False, timeout=60).json()
        self.operations = {f"{verb.upper()} {path}": one for path, verbs in self.document["paths"].items() for verb, one in verbs.items()}

    def resolved(self, item):
        if "$ref" not in item:
            return item
        section, name = item["$ref"].split("/")[-2:]
        return self.document["components"][section][name]

    def _schema(self, message):
        return self.resolved(self.resolved(message)["content"]["application/json"]["schema"])

    def body(self, route):
        return self._schema(self.operations[route]["requestBody"])

    def rows(self, route, key):
        reply = self._schema(self.operations[route]["responses"]["200"])
        return self.resolved((reply["properties"][key] if key else reply)["items"])["properties"]

    def check(self, route, query, body):
        assert route in self.operations, f"the API has no {route}"
        parameters = [self.resolved(one) for one in self.operations[route].get("parameters", [])]
        required = [one["name"] for one in parameters if one.get("required")]
        self._check_keys(route, dict.fromkeys(query), {"properties": {one["name"]: {} for one in parameters}, "required": required})
        if body:
            self._check_keys(route, body, self.body(route))

    def _check_keys(self, place, value, schema):
        schema = self.resolved(schema) if isinstance(schema, dict) else {}
        if isinstance(value, list):
            for item in value:
                self._check_keys(place, item, schema.get("items"))
        elif isinstance(value, dict) and "properties" in schema:
            differing = (value.keys() - schema["properties"].keys()) | (set(schema.get("required", [])) - value.keys())
            assert not differing, f"{place}: the SDK and the API differ in {differing}"
            for key, item in value.items():
                self._check_keys(f"{place} {key}", item, schema["properties"][key])
