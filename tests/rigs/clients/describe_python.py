"""describe_python.py FOLDER: prints the public interface of the Python client in FOLDER, for compare.py.

Public are the exports of modules without an underscore, and the classes that their signatures name.
"""

import ast
import importlib
import inspect
import json
import sys
import tomllib
import types
import typing
from collections.abc import AsyncGenerator, Generator
from functools import cached_property
from pathlib import Path

import pyarrow

PACKAGE = "ipfs_kit_sdk"
PROTOCOLS = {"__init__", "__call__", "__len__", "__iter__", "__aiter__", "__enter__", "__exit__", "__aenter__", "__aexit__"}
# The type arguments that may be left out are None.
TYPE_ARGUMENTS = {Generator: 3, AsyncGenerator: 2}

interface = {}
# For annotations whose imports only a type checker runs.
namespace = {"pa": pyarrow}


def is_ours(item):
    return getattr(item, "__module__", "").startswith(PACKAGE)


def hints_of(item):
    return typing.get_type_hints(item, localns=namespace)


def alternatives(hint):
    """The members of a union, without aliases and without the modules that define them."""
    origin = typing.get_origin(hint)
    arguments = hint if isinstance(hint, list) else typing.get_args(hint)
    if hint is typing.Any:
        return ["any"]
    if origin in (typing.Union, types.UnionType, typing.Literal):
        return sorted(name for argument in arguments for name in alternatives(argument))
    if arguments:
        arguments = [*arguments, *[None] * (TYPE_ARGUMENTS.get(origin, 0) - len(arguments))]
        inner = ", ".join(" | ".join(alternatives(argument)) for argument in arguments)
        return [f"{getattr(origin, '__name__', '')}[{inner}]"]

    if inspect.isclass(hint) and is_ours(hint):
        describe_class(hint)
    return [getattr(hint, "__name__", repr(hint))]


def describe_function(path, function):
    hints = hints_of(function)
    kind = "a coroutine function" if inspect.iscoroutinefunction(function) else "a function"
    interface[path] = {"is": kind, "gives": alternatives(hints.get("return", typing.Any))}

    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        hint = hints.get(parameter.name, typing.Any)
        if typing.get_origin(hint) is typing.Unpack:
            describe_options(path, *typing.get_args(hint))
        else:
            describe_parameter(path, position, parameter, hint)


def describe_options(function, options):
    for name, hint in hints_of(options).items():
        required = {"required_by": function} if name in options.__required_keys__ else {}
        interface[f"{function}({name})"] = {"takes": alternatives(hint)} | required


def describe_parameter(function, position, parameter, hint):
    unnamed = {parameter.POSITIONAL_ONLY: position, parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}
    name = unnamed.get(parameter.kind, parameter.name)
    path = f"{function}({name})"
    interface[path] = {"takes": alternatives(hint)}

    if parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
        interface[path]["is"] = f"at position {position}"
    if parameter.default is parameter.empty and name not in ("*", "**"):
        interface[path]["required_by"] = function
    if isinstance(parameter.default, str | bytes | int | float | tuple | None):
        interface[f"{path} default"] = {"is": repr(parameter.default)}


def attributes(cls):
    """The public attributes that the methods of a class assign."""
    for node in ast.walk(ast.parse(inspect.getsource(cls))):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self":
            if not node.attr.startswith("_"):
                yield node.attr


def describe_class(cls):
    if cls.__name__ in interface:
        return
    interface[cls.__name__] = {}

    members = {}
    for base in reversed(cls.__mro__):
        if not is_ours(base) or base.__name__ in namespace:
            interface[f"{cls.__name__} as {base.__name__}"] = {}
        if is_ours(base):
            members |= dict.fromkeys([*attributes(base), *inspect.get_annotations(base)]) | dict(vars(base))

    # Users get the classes that are not exported, but do not construct them.
    if cls.__name__ not in namespace:
        members.pop("__init__", None)

    hints = hints_of(cls)
    for name, member in members.items():
        if name.startswith("_") and name not in PROTOCOLS:
            continue
        path = f"{cls.__name__}.{name}"
        if isinstance(member, property | cached_property):
            getter = member.fget if isinstance(member, property) else member.func
            interface[path] = {"is": "a value", "gives": alternatives(hints_of(getter)["return"])}
        elif inspect.isroutine(member):
            describe_function(path, getattr(cls, name))
        else:
            interface[path] = {"is": "a value", "gives": alternatives(hints.get(name, typing.Any))}


def exports(source):
    sys.path.insert(0, str(source))
    for name in [PACKAGE, *(f"{PACKAGE}.{file.stem}" for file in (source / PACKAGE).glob("[a-z]*.py"))]:
        module = importlib.import_module(name)
        assert Path(module.__file__).is_relative_to(source), module
        defined = [key for key, item in vars(module).items() if is_ours(item) and not key.startswith("_")]
        for key in getattr(module, "__all__", defined):
            yield f"{name}.{key}", getattr(module, key)


folder = Path(sys.argv[1]).resolve()
exported = dict(exports(folder / "src"))
namespace |= {item.__name__: item for item in exported.values() if inspect.isclass(item)}

for path, item in exported.items():
    if inspect.isfunction(item):
        describe_function(path, item)
    else:
        interface[path] = {"gives": alternatives(item if inspect.isclass(item) else type(item))}

project = tomllib.loads((folder / "pyproject.toml").read_text())["project"]
interface |= {f"{project['name']}[{extra}]": {} for extra in project["optional-dependencies"]}
interface |= {f"{protocol}://": {} for protocol in project["entry-points"]["fsspec.specs"]}
json.dump(interface, sys.stdout, indent=1, sort_keys=True)
