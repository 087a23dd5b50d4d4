"""The public names and signatures of the Python package that is first on PYTHONPATH.

    python_api.py record DOCS   prints them, one a line. Public is what a public module exports, and
                                of such a class the members that the manual in DOCS shows as code
    python_api.py check FILE    prints each recorded line that the package no longer satisfies

A signature may gain optional parameters, and a default may change.
"""
import dataclasses
import enum
import importlib
import inspect
import pathlib
import pkgutil
import re
import sys

MODULES = ("tenure", "tenure.aio", "tenure.deerflow", "tenure.sandbox", "tenure.testing")
PROTOCOLS = {"__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__", "__next__",
             "__aiter__", "__anext__", "__bool__", "__await__"}
Parameter = inspect.Parameter


def members_of(cls):
    """Its attributes, with those that only instances have."""
    names = set()
    for base in cls.__mro__:
        if base.__module__.startswith("tenure"):
            names.update(vars(base), inspect.get_annotations(base))
            names.update(re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(base)))
    return names


def signature_text(function):
    parameters = [each.replace(annotation=each.empty,
                               default=each.empty if each.default is each.empty else 0)
                  for each in inspect.signature(function).parameters.values()]
    kind = "async" if inspect.iscoroutinefunction(function) else "def"
    return f"{kind} {str(inspect.Signature(parameters)).replace('=0', '=...')}"


def describe_class(path, cls, code):
    words = set(re.findall(r"\w+", code)) | PROTOCOLS
    for base in cls.__mro__[1:-1]:
        if base.__module__ == "builtins":
            yield f"{path} extends builtins.{base.__name__}"
        elif base.__name__ in words and issubclass(cls, Exception):
            module = "tenure" if hasattr(sys.modules["tenure"], base.__name__) else "tenure.sandbox"
            yield f"{path} extends {module}.{base.__name__}"
    if issubclass(cls, enum.Enum):
        yield from (f"{path}.{each.name} is {each.value!r}" for each in cls)
        return
    if path.startswith("tenure.aio."):  # the manual describes these as the blocking classes
        words &= members_of(getattr(sys.modules["tenure"], path.split(".")[-1])) | PROTOCOLS
    if dataclasses.is_dataclass(cls):
        words |= {field.name for field in dataclasses.fields(cls)}
    if issubclass(cls, tuple):
        words |= set(cls._fields)
    if not issubclass(cls, Exception) and (re.search(rf"\b{cls.__name__}\(", code) or
                                           dataclasses.is_dataclass(cls) or issubclass(cls, tuple)):
        yield f"{path} {signature_text(cls)}"
    for name in members_of(cls) & words:
        if name in PROTOCOLS or not name.startswith("_"):
            member = getattr(cls, name, None)
            is_method = inspect.isroutine(member) and name not in PROTOCOLS
            yield f"{path}.{name} {signature_text(member) if is_method else 'exists'}"


def record(docs):
    pages = ("python.md", "python-api.md", "sandbox-pool.md", "pool-reference.md", "deerflow.md")
    text = "\n".join((docs / page).read_text(encoding="utf-8") for page in pages)
    code = "\n".join(re.findall(r"(?s:```.*?```)|`[^`]+`|(?m:^    .*)", text))
    for module in map(importlib.import_module, MODULES):
        for name in module.__all__:
            path, value = f"{module.__name__}.{name}", getattr(module, name)
            yield f"{path} {signature_text(value) if inspect.isfunction(value) else 'exists'}"
            if inspect.isclass(value) and value.__module__.startswith("tenure"):
                yield from describe_class(path, value, code)


def accepts_calls_of(old, new):
    """The shortest call and the longest ones still bind, each argument to the same name."""
    def names(signature, *kinds):
        return [name for name, each in signature.parameters.items() if each.kind in kinds]
    only = names(old, Parameter.POSITIONAL_ONLY)
    both = names(old, Parameter.POSITIONAL_OR_KEYWORD)
    keywords = both + names(old, Parameter.KEYWORD_ONLY)
    required = [name for name in keywords if old.parameters[name].default is Parameter.empty]
    try:
        for given in (required, keywords):
            new.bind(*only, **dict.fromkeys(given))
    except TypeError:
        return False
    return (names(new, Parameter.POSITIONAL_OR_KEYWORD)[:len(both)] == both and
            all(names(new, kind) or not names(old, kind)
                for kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)))


def holds(line):
    path, kind, *rest = line.split(maxsplit=2)
    parent_path, name = path.rsplit(".", 1)
    try:
        parent = pkgutil.resolve_name(parent_path)
        if kind == "exists":
            return hasattr(parent, name) or inspect.isclass(parent) and name in members_of(parent)
        value = getattr(parent, name)
    except AttributeError:
        return False
    if kind == "is":
        return repr(value.value) == rest[0]
    if kind == "extends":
        return issubclass(value, pkgutil.resolve_name(rest[0]))
    old = inspect.signature(eval(f"lambda {rest[0][1:-1]}: None"))
    return (inspect.iscoroutinefunction(value) == (kind == "async") and
            accepts_calls_of(old, inspect.signature(value)))


def main():
    mode, path = sys.argv[1], pathlib.Path(sys.argv[2])
    if mode == "record":
        lines = sorted(set(record(path)))
    else:
        lines = [line for line in path.read_text(encoding="utf-8").splitlines() if not holds(line)]
    sys.stdout.writelines(f"{line}\n" for line in lines)


if __name__ == "__main__":
    main()
