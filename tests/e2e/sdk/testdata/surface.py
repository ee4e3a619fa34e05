"""Prints what programs can use of the module dht, a line for each fact. See compat_names_test.go."""

import ast
import inspect
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import dht


def is_public(name: str) -> bool:
    return not name.startswith("_") or name.endswith("__")


def parameters(name: str, function: Callable[..., Any]) -> Iterator[str]:
    yield f"{name} can be called"
    for place, p in enumerate(inspect.signature(function).parameters.values()):
        if p.kind in (p.VAR_POSITIONAL, p.VAR_KEYWORD):
            yield f"{name} takes any number of {p.kind.description} arguments"
            continue
        if p.kind != p.KEYWORD_ONLY:
            yield f"{name} takes {p.name} in place {place}"
        if p.kind != p.POSITIONAL_ONLY:
            yield f"{name} takes {p.name} by name"
        if p.default is p.empty:
            yield f"{name} requires {p.name}"


def members(cls: type, definition: ast.ClassDef) -> Iterator[str]:
    name = definition.name
    for base in cls.__mro__[1:]:
        if is_public(base.__name__):
            yield f"{name} is a {base.__name__}"
    if inspect.isfunction(getattr(cls, "__init__")) or inspect.isfunction(cls.__new__):
        yield from parameters(name, cls)
    else:
        yield f"{name} has the constructor of a built-in class"
    if issubclass(cls, tuple):
        yield f"{name} unpacks into {len(getattr(cls, '_fields'))} values"
    for member, value in inspect.getmembers(cls):
        if is_public(member) and inspect.isfunction(value) and member not in ("__init__", "__new__"):
            yield from parameters(f"{name}.{member}", value)
        elif not member.startswith("_"):
            yield f"{name}.{member} can be read"
    for node in ast.walk(definition):
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and is_public(node.attr):
            if isinstance(node.value, ast.Name) and node.value.id == "self":
                yield f"{name}.{node.attr} can be read"


def surface(module: ModuleType) -> Iterator[str]:
    # The source tells what the module defines from what it imports.
    file = Path(inspect.getfile(module))
    files = file.parent.glob("_*.py") if module.__package__ else [file]
    for node in ast.parse("".join(file.read_text() for file in files)).body:
        if isinstance(node, ast.ClassDef) and is_public(node.name):
            yield from members(getattr(module, node.name), node)
        elif isinstance(node, ast.FunctionDef) and is_public(node.name):
            yield from parameters(node.name, getattr(module, node.name))
        elif isinstance(node, (ast.Assign, ast.AnnAssign)):
            for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                if isinstance(target, ast.Name) and is_public(target.id) and target.id != "__all__":
                    getattr(module, target.id)  # raises if the package does not export it
                    yield f"{target.id} can be read"


print("\n".join(surface(dht)))
