"""The sessions that tests/python/matrix runs. None repeats what build/venv runs."""
import os
import pathlib
import re

import nox

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CLAIMED = re.findall(r"Python :: (3\.\d+)", (ROOT / "client/python/pyproject.toml").read_text())
NEWEST = CLAIMED[-1]
NEXT = f"3.{int(NEWEST.split('.')[1]) + 1}"
WITHOUT_GIL = "3.14t"  # the newest such build that conda-forge has
EXTREMES = [CLAIMED[0], WITHOUT_GIL]  # build/venv has the newest

PYTEST = ("pytest", "pytest-timeout", "pytest-xdist", "msgpack")
CLIENT = ("blockbuster", "nest-asyncio", "uvloop")
FRAMEWORKS = ("celery[redis]", "django", "eventlet", "fastapi", "gevent", "gunicorn", "nuitka",
              "psycopg2-binary", "uvicorn")
TOOLS = ("build", "fastapi", "mypy", "pip", "pyright[nodejs]", "setuptools", "twine", "ty", "uv")
# These depend on how `with` loads its methods, the collector, signals or the standard library.
BY_INTERPRETER = ("interpreters", "lock", "lock_callers", "lock_idioms", "lock_letting_go",
                  "lock_letting_go_threads", "lock_methods", "lock_release", "lock_rules",
                  "lock_sharing", "interrupts", "endings", "client_signals", "first_use",
                  "cancel_timing", "wrong_with", "layout")

nox.options.default_venv_backend = "uv"
nox.options.error_on_missing_interpreters = True


def report_of(session):
    reports = os.environ.get("TENURE_REPORTS", session.cache_dir)  # scripts/check counts them
    return f"{reports}/matrix-{session.name}.xml"


def pytest(session, packages, *arguments, is_pinned=True):
    pins = ("--constraint", str(HERE / "constraints.txt")) if is_pinned else ("--refresh",)
    session.install(*pins, *PYTEST, *packages)
    if packages == CLIENT:  # Their tests would skip without them.
        session.run("python", "-c", "import blockbuster, nest_asyncio")
    session.chdir(ROOT)
    session.run("python", "-m", "pytest", "-q", "-n", str(2 * os.cpu_count()), "--rounds", "quick",
                "--junitxml", report_of(session), *arguments, *session.posargs)


@nox.session(python=EXTREMES, tags=["ci"])
def interpreter(session):
    """The client's tests that depend on the interpreter."""
    pytest(session, CLIENT, *(f"client/python/tests/test_{name}.py" for name in BY_INTERPRETER))


@nox.session(python=EXTREMES, tags=["all"])
def client(session):
    """All tests of the client."""
    pytest(session, CLIENT, "client/python/tests")


@nox.session(python=CLAIMED[1:-1], tags=["release"])
def client_between(session):
    """The same on each version between the oldest and the newest."""
    client(session)
    session.run("python", "tests/summary", "--strict", "all", report_of(session))


@nox.session(python=NEWEST, tags=["all"])
def nuitka(session):
    """A caller that Nuitka has compiled."""
    pytest(session, ("nuitka",), "tests/python/with_nuitka.py")


@nox.session(python=NEWEST, tags=["next"])
def unpinned_frameworks(session):
    """The manual's recipes, and the client under the newest gevent, eventlet and Nuitka."""
    pytest(session, FRAMEWORKS, "tests/cluster/operations/test_recipes.py",
           "-k", "not dev_remote and not cron",  # the cron recipes use no Python
           "tests/cluster/operations/test_python_guide.py",
           "tests/python/test_hosted.py", "tests/python/with_nuitka.py", is_pinned=False)


@nox.session(python=NEWEST, tags=["ci", "all"])
def tools(session, is_pinned=True):
    """The package under setuptools, pip and uv, and the manual's examples under type checkers."""
    pytest(session, TOOLS, "tests/python/with_tools.py", is_pinned=is_pinned)


@nox.session(python=NEXT, tags=["next"])
def next_python(session):
    """All tests of the client on a version that it does not claim yet."""
    pytest(session, (), "client/python/tests", is_pinned=False)


@nox.session(python=NEWEST, tags=["next"])
def unpinned_tools(session):
    """The session `tools` with the newest release of each tool."""
    tools(session, is_pinned=False)
