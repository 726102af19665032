"""A pickler that writes the same bytes for equal values in every process, so that results can be reused.

cloudpickle's output depends on the order of sets, and has a random ID for each class.
"""

import dataclasses
import hashlib
import inspect
import random
from annotationlib import Format, ForwardRef, get_annotations
from contextlib import suppress
from itertools import pairwise
from types import FunctionType, ModuleType
from typing import IO, Any, TypeVar, cast

import cloudpickle

# How many references deep the members of a set are compared.
MAX_DEPTH = 10

_SCALARS = (str, bytes, int, float, complex, bool, type(None))
_CLASS_ID = "class_tracker_id"
# The functions of the module `random` are methods of this object.
_SHARED_GENERATOR = random.seed.__self__  # type: ignore[attr-defined]


@dataclasses.dataclass
class _SetStandIn:
    members: set[Any] | frozenset[Any]


class StablePickler(cloudpickle.Pickler):  # type: ignore[misc]
    """Its reader needs a `persistent_load` that returns its argument."""

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__(file)
        self.unstable: set[str] = set()
        """Why another run may write other bytes."""
        self._stand_ins: dict[int, _SetStandIn] = {}
        self._class_ids: dict[str, str] = {}
        self._fingerprints = _Fingerprints()

    def persistent_id(self, value: object) -> _SetStandIn | None:
        """The only hook that `pickle` calls for a set. A set keeps its stand-in, so that it is shared as before."""
        if type(value) is set or type(value) is frozenset:
            return self._stand_ins.setdefault(id(value), _SetStandIn(value))
        return None

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, _SetStandIn):
            members = self._sorted(value.members)
            # A set is filled after it is created, because its members may refer to it.
            return (set, (), members, None, None, set.update) if type(value.members) is set else (frozenset, (members,))
        if isinstance(value, set | frozenset) and self._has_default_reducer(type(value)):
            constructor, _, *state = cast(tuple[Any, ...], value.__reduce__())
            return constructor, (self._sorted(value),), *state

        if value is _SHARED_GENERATOR:
            self.unstable.add("`from random import …` sends the generator's state; write `import random`")
        if isinstance(value, TypeVar):
            return self._with_class_id(*self.dispatch_table[TypeVar](value))
        if isinstance(value, ForwardRef):
            # It refers to all globals of its module.
            return ForwardRef, (value.__forward_arg__,)

        try:
            reduced = super().reducer_override(value)
        except NameError:
            if not isinstance(value, FunctionType):
                raise
            reduced = super().reducer_override(_with_annotations_as_text(value))

        if isinstance(value, type) and isinstance(reduced, tuple) and len(reduced) > 2:
            attributes, _ = reduced[2]
            _drop_generated(value, attributes)
            # Python evaluates them on demand, by a function that cloudpickle leaves out.
            if annotations := _annotations(value):
                attributes["__annotations__"] = annotations
            return self._with_class_id(*reduced)
        return reduced

    def _has_default_reducer(self, kind: Any) -> bool:
        is_inherited = kind.__reduce__ in (set.__reduce__, frozenset.__reduce__) and kind.__reduce_ex__ is object.__reduce_ex__
        return is_inherited and kind not in self.dispatch_table

    def _with_class_id(self, constructor: Any, arguments: tuple[Any, ...], *rest: Any) -> tuple[Any, ...]:
        """Numbers the classes in their order in the pickle. The IDs are unique enough, since a process loads one function."""
        if isinstance(constructor, FunctionType):
            call = inspect.signature(constructor).bind(*arguments)
            if random_id := call.arguments.get(_CLASS_ID):
                call.arguments[_CLASS_ID] = self._class_ids.setdefault(random_id, f"class-{len(self._class_ids)}")
                arguments = call.args
        return constructor, arguments, *rest

    def _sorted(self, members: set[Any] | frozenset[Any]) -> list[Any]:
        if set(map(type, members)) in ({str}, {bytes}, {int}):
            return sorted(members)

        # Most members differ near their surface, and may refer to much data below it.
        for depth in range(1, MAX_DEPTH + 1):
            keyed = sorted(((self._fingerprints.of(member, depth), member) for member in members), key=lambda pair: pair[0])
            alike = [member for (key, member), (next_key, _) in pairwise(keyed) if key == next_key]
            if not alike:
                break
        else:
            self.unstable.add(f"a set of {type(alike[0]).__name__} objects that look alike has no fixed order; use a list")
        return [member for _, member in keyed]


def _annotations(value: type | FunctionType) -> dict[str, Any]:
    """They are text if they use a name that only a type checker imports."""
    try:
        return get_annotations(value)
    except NameError:
        return get_annotations(value, format=Format.STRING)


def _with_annotations_as_text(function: FunctionType) -> FunctionType:
    """A copy of a function whose annotations cloudpickle cannot evaluate."""
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__", "__dict__"):
        setattr(copy, name, getattr(function, name))
    copy.__annotations__ = _annotations(function)
    return copy


def _drop_generated(kind: type, attributes: dict[str, Any]) -> None:
    """Removes what Python has added to a class, where that differs between runs."""
    # Caches, which appear when the first instance is pickled, and when the annotations are first read.
    attributes.pop("__slotnames__", None)
    attributes.pop("__annotations_cache__", None)

    # A dataclass without a docstring gets its signature, in which defaults show addresses and the order of sets.
    with suppress(TypeError, ValueError):
        if dataclasses.is_dataclass(kind):
            signature = inspect.signature(kind, annotation_format=Format.FORWARDREF)
            if kind.__doc__ == f"{kind.__name__}{signature}".replace(" -> None", ""):
                attributes["__doc__"] = kind.__name__


class _Fingerprints:
    """Hashes of values that are the same in every process. They only order a set, so a collision cannot change a value."""

    def __init__(self) -> None:
        # An entry keeps its value alive, so that the ID stays unique.
        self._known: dict[tuple[int, int], tuple[object, bytes]] = {}

    def of(self, value: Any, depth: int) -> bytes:
        if type(value) in _SCALARS:
            # `repr` refuses very large integers.
            return (hex(value) if type(value) is int else ascii(value)).encode()

        if (key := (id(value), depth)) not in self._known:
            parts = [self.of(part, depth - 1) for part in _parts(value)] if depth else []
            if isinstance(value, set | frozenset):
                parts.sort()
            self._known[key] = value, hashlib.sha256(b"\0".join([type(value).__name__.encode(), *parts])).digest()
        return self._known[key][1]


def _parts(value: Any) -> list[Any]:
    if isinstance(value, tuple | list | set | frozenset):
        return list(value)
    if isinstance(value, dict):
        return [*value, *value.values()]
    if isinstance(value, FunctionType):
        return [value.__module__, value.__qualname__, value.__code__.co_firstlineno]
    if isinstance(value, type):
        return [value.__module__, value.__qualname__]
    if isinstance(value, ModuleType):
        return [value.__name__]

    # The pickler reports a value that cannot be reduced.
    with suppress(Exception):
        reduced = value.__reduce_ex__(4)
        return [reduced] if isinstance(reduced, str) else list(reduced[:3])
    return []
