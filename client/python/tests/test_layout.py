"""The package's imports point down, and documented imports and stored pickles work."""

import ast
import graphlib
import re
import subprocess
import sys
from pathlib import Path

import pytest

import tenure
from tenure._internal.rpc import sockets

pytestmark = pytest.mark.pure

PACKAGE = Path(tenure.__file__).parent
ROOT = Path(__file__).resolve().parents[3]

# From the bottom up. A module that is not listed is of the top layer.
LAYERS = [
    ("tenure.duration", "tenure.errors", "tenure.events", "tenure.results"),
    ("tenure._internal.protocol",),
    ("tenure._internal.rpc",),
    ("tenure._internal.lease",),
    ("tenure._internal.keeper",),
    ("tenure._internal",),
]
TOP = {"__init__", "client", "derived", "duration", "election", "errors", "events", "keeper",
       "lock", "reservation", "results", "teardown", "watch"}
MODULES = {
    ".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__"): path
    for path in PACKAGE.rglob("*.py")
}


def layer_of(module):
    return next((number for number, names in enumerate(LAYERS)
                 if any(f"{module}.".startswith(f"{name}.") for name in names)), len(LAYERS))


def imports_of(statements):
    for statement in statements:
        if isinstance(statement, ast.Import):
            yield from (alias.name for alias in statement.names if alias.name in MODULES)
        elif isinstance(statement, ast.ImportFrom):
            assert statement.level == 0, "this test does not follow relative imports"
            for alias in statement.names if statement.module in MODULES else ():
                name = f"{statement.module}.{alias.name}"
                yield name if name in MODULES else statement.module


@pytest.fixture(scope="module")
def trees():
    return {module: ast.parse(path.read_text()) for module, path in MODULES.items()}


def test_imports_point_down_even_for_type_checkers(trees):
    assert [(module, other) for module, tree in trees.items()
            for other in imports_of(ast.walk(tree)) if layer_of(other) > layer_of(module)] == []


def test_no_modules_import_each_other_in_a_circle(trees):
    graph = {module: set(imports_of(ast.walk(tree) if "._internal" in module else tree.body))
             for module, tree in trees.items()}
    assert set(graphlib.TopologicalSorter(graph).static_order()) == set(MODULES)


def test_the_top_has_no_internal_module():
    assert {path.stem for path in PACKAGE.glob("*.py")} == TOP


def test_the_modules_that_are_listed_as_users_of_sockets_exist():
    """With an outdated name, an error of a socket would escape as OSError."""
    assert {f"{sockets.__package__}.{name}" for name in sockets._USERS} - set(MODULES) == set()


def test_every_documented_import_works():
    pages = [ROOT / "README.md", PACKAGE.parent / "README.md", *(ROOT / "docs").glob("*.md")]
    pattern = re.compile(r"^ *(import tenure[\w.]*|from tenure[\w.]* import \w[\w, ]*)$", re.M)
    lines = {line for page in pages for line in pattern.findall(page.read_text())}
    assert "import tenure.aio" in lines
    for line in lines:
        exec(line, {})


# The program imports nothing of the package, so that the pickle has to find its modules.
USE = """
import asyncio, base64, pickle, sys

def lock_of(old):
    if "election" in sys.argv[1]:
        return old.campaign(ttl_ms=60_000)
    return old if "lock" in sys.argv[1] else old.lock("box", ttl_ms=60_000)

async def use_async(old):
    async with lock_of(old) as lease:
        print(lease.holds())

old = pickle.loads(base64.b64decode(sys.argv[2]))
old = pickle.loads(pickle.dumps(old))  # A program may pass it on.
if sys.argv[1].startswith("aio"):
    asyncio.run(use_async(old))
else:
    with lock_of(old) as lease:
        print(lease.holds())
"""
PICKLES = [line.split()
           for line in Path(__file__).with_name("old_pickles.txt").read_text().splitlines()[1:]]


@pytest.mark.parametrize("version, kind, data", PICKLES, ids=[f"{v}-{k}" for v, k, _ in PICKLES])
def test_a_pickle_of_a_released_version_works(fake, environment, version, kind, data):
    fake.on_request = lambda peer, number, method, _: peer.grant(
        number, outcome="RELEASED" if method == "release" else "GRANTED")
    said = subprocess.check_output([sys.executable, "-c", USE, kind, data], text=True, timeout=60,
                                   cwd=Path(fake.path).parent, env=environment)
    assert said == "True\n"
    verb = "claim" if "lock" in kind else "acquire"  # A pickled lock has its ``fair=False``.
    assert [(method, names["ns"]) for _, method, names in fake.requests] == [
        (verb, "old"), ("release", "old")]
