"""describe_mcp.py CALLS COMMAND…: prints the tools of the MCP server that COMMAND starts, for compare.py.

Tools declare only the main keys of their results, so it makes the calls in the file CALLS and records the keys that come back.
"""

import asyncio
import json
import sys
from pathlib import Path
from string import Template

from mcp import Client, StdioServerParameters

TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}

interface = {}


def add(path, direction, types):
    facts = interface.setdefault(path, {})
    facts[direction] = sorted({*facts.get(direction, []), *types})


def describe_parameters(path, schema, definitions):
    if schema is True:
        schema = {}
    if "$ref" in schema:
        schema = definitions[schema["$ref"].split("/")[-1]]
    if variants := schema.get("anyOf") or schema.get("oneOf"):
        for variant in variants:
            describe_parameters(path, variant, definitions)
        return

    values = [schema["const"]] if "const" in schema else schema.get("enum", [])
    types = [json.dumps(value) for value in values] or schema.get("type", "any")
    add(path, "takes", [types] if isinstance(types, str) else types)

    for name, parameter in schema.get("properties", {}).items():
        describe_parameters(f"{path}.{name}", parameter, definitions)
    for name in schema.get("required", []):
        interface[f"{path}.{name}"]["required_by"] = path
    if items := schema.get("items") or schema.get("additionalProperties"):
        describe_parameters(f"{path}[]", items, definitions)


def describe_result(path, value):
    # Whether a value is null, or a list has warnings, depends on the moment.
    add(path, "gives", [] if value is None else [TYPES[type(value)]])
    if isinstance(value, dict):
        for key, item in value.items():
            describe_result(f"{path}.{key}", item)
    elif isinstance(value, list):
        for item in value:
            if isinstance(item, dict):
                describe_result(f"{path}[]", item)


async def describe(calls, command, *arguments):
    async with Client(StdioServerParameters(command=command, args=list(arguments))) as client:
        for tool in (await client.list_tools()).tools:
            describe_parameters(tool.name, tool.input_schema, tool.input_schema.get("$defs"))
            interface[tool.name]["is"] = "read-only" if tool.annotations.read_only_hint else "writing"
        for template in (await client.list_resource_templates()).resource_templates:
            interface[template.uri_template] = {}

        kept = {}
        for call in json.loads(Path(calls).read_text()):
            result = await client.call_tool(call["tool"], json.loads(Template(json.dumps(call["with"])).substitute(kept)))
            assert not result.is_error, (call, result.content)
            describe_result(f"{call['tool']}()", result.structured_content)
            kept |= {name.removeprefix("$"): result.structured_content[key] for name, key in call.get("keep", {}).items()}


asyncio.run(describe(*sys.argv[1:]))
lines = [f"  {json.dumps(path)}: {json.dumps(facts)}" for path, facts in sorted(interface.items())]
print("{", ",\n".join(lines), "}", sep="\n")
