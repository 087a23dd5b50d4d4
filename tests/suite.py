"""The pytest plugin of this tree: labels, counts, seeds, the build, and a process for each case."""
import contextlib
import ctypes
import gc
import inspect
import os
import pathlib
import random
import signal
import sys
import tempfile
import textwrap
import time
import traceback
import zlib

import pytest

from harness import LONG_ELECTION, Skip, leave_on_sigterm

ROOT = pathlib.Path(__file__).resolve().parents[1]
CLUSTER_CASES = ROOT / "tests/cluster"
TIMED = ("silence", "time_bound")  # the markers of cases that need the default `election`
SHARES = 24
SHARE_TIME_LIMIT_S = 300  # a case that may take longer would hold up CI
LABELS = ("pure", "real", "engine")
PASSED, FAILED, SKIPPED, XFAILED = 76, 1, 77, 78  # not 0, with which a case could leave halfway
CLEAN_UP_S = 20
PR_SET_PDEATHSIG = 1


def count_or_name(text):
    if text not in ("quick", "short", "long") and int(text) < 1:
        raise ValueError(text)
    return text


def pytest_addoption(parser):
    parser.addoption("--rounds", default="short", type=count_or_name,
                     help="how long a case runs: quick, short, long or a number")
    parser.addoption("--seed", default=1, type=int, help="of the faults that a case draws")
    parser.addoption("--share", metavar="COMMIT", type=lambda text: int(text, 16) % SHARES,
                     help=f"runs only the one of {SHARES} shares of the cluster cases that this "
                          "hash chooses. Quick cases are in none")
    parser.addoption("--progress", metavar="STEP",
                     help="prints each tenth of the way and each failure at once, to stderr")


class Progress:
    """For scripts/check, which sends pytest's own report to a log."""

    def __init__(self, step):
        self.step = step
        self.done = self.total = 0

    def pytest_collection_finish(self, session):
        self.total = len(session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        self.total = len(ids)

    def pytest_runtest_logreport(self, report):
        if report.failed:
            said = f"{report.longreprtext}\n{report.capstdout[-8000:]}{report.capstderr[-2000:]}"
            print(f"FAILED: {self.step} {report.nodeid}", textwrap.indent(said.rstrip(), "    "),
                  sep="\n", file=sys.stderr)
        if report.when == "teardown":
            self.done += 1
            if self.total > 10 and self.done * 10 % self.total < 10:
                print(f"   {self.step}: {self.done} of {self.total}", file=sys.stderr)


def restore_signals():
    """A shell starts a background job with SIGINT and SIGQUIT ignored, and nohup with SIGHUP. The
    programs under test would inherit that."""
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler if number == signal.SIGINT
                          else signal.SIG_DFL)


def pytest_configure(config):
    restore_signals()
    if (step := config.getoption("progress")) and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Progress(step))
    # As the test presets have them.
    os.environ.setdefault("ASAN_OPTIONS", "detect_stack_use_after_return=1:strict_string_checks=1")
    os.environ.setdefault("UBSAN_OPTIONS", "print_stacktrace=1")
    os.environ["TENURE_BUILD"] = os.path.abspath(
        os.environ.get("TENURE_BUILD") or ROOT / "build" / "dev")


def pytest_collectstart():
    """On the path, tests/ would make its directories importable, tests/deerflow as `deerflow`."""
    sys.path[:] = [entry for entry in sys.path if entry != str(ROOT / "tests")]


def time_limit_of(item):
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker else 0


def share_of(item):
    """Returns the number of the case's share, or None. It depends on no other case."""
    if (not item.path.is_relative_to(CLUSTER_CASES) or time_limit_of(item) > SHARE_TIME_LIMIT_S or
            any(map(item.get_closest_marker, ("quick", "engine", "own_core")))):
        return None
    return zlib.crc32(item.nodeid.encode()) % SHARES


@pytest.hookimpl(hookwrapper=True)
def pytest_collection_modifyitems(config, items):
    """Completes the markers before `-m` reads them."""
    choice = config.getoption("rounds")
    if (share := config.getoption("share")) is not None:
        items[:] = [item for item in items if share_of(item) == share]
    for item in items:
        if not any(map(item.get_closest_marker, LABELS)):
            item.add_marker("real")
        if item.path.is_relative_to(ROOT / "client"):
            item.add_marker("quick")
        if item.get_closest_marker("quick") and item.path.parent.name in ("go", "holders", "tidy"):
            item.add_marker("slow")
        if item.path.parent.name == "holders":
            item.add_marker("own_core")
        if item.path.name.startswith("test_dashboard"):  # several browsers starve each other
            item.add_marker(pytest.mark.xdist_group("browser"))
        if choice not in ("quick", "short"):
            item.add_marker(pytest.mark.timeout(0), append=False)
    if choice != "long":
        items[:] = [item for item in items if not item.get_closest_marker("long_only")]
    yield
    if hasattr(config, "workerinput"):  # the longest first, or they would run alone at the end
        items.sort(key=lambda item: -time_limit_of(item))


def require_build():
    build = pathlib.Path(os.environ["TENURE_BUILD"])
    if not (build / "tenured").exists():
        pytest.fail(f"there is no build in {build}: run `cmake --preset dev && cmake --build "
                    "--preset dev`, or name another in TENURE_BUILD", pytrace=False)
    return build


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if not item.get_closest_marker("pure"):
        require_build()


@pytest.fixture(scope="session")
def build():
    """The build directory."""
    return require_build()


@pytest.fixture
def seed(pytestconfig):
    return pytestconfig.getoption("seed")


@pytest.fixture
def rounds(request):
    choice = request.config.getoption("rounds")
    marker = request.node.get_closest_marker("rounds")
    if choice.isdigit():
        return int(choice)
    return marker.kwargs.get(choice, marker.args[0]) if marker else 1


@pytest.fixture
def seconds(rounds):
    """For a case whose rounds are seconds."""
    return rounds


def headline(failure: pytest.ExceptionInfo) -> str:
    """The text of a `check` names either the failure or the expectation, so its source follows."""
    text, frames = failure.exconly().splitlines()[0], traceback.extract_tb(failure.tb)
    if len(frames) > 1 and frames[-1].name == "check":
        return f"{text} [failed: {frames[-2].line}]"
    return text


def run_case(item, verdict):
    """In the case's own process: writes why it did not pass, and returns the exit code."""
    # A full collection would copy every page of pytest's objects while all threads wait. On a busy
    # machine that takes over a second, in which no client of the case renews.
    gc.freeze()
    os.setpgid(0, 0)
    leave_on_sigterm()
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)  # if pytest itself is killed
    random.seed(f"{item.config.getoption('seed')} {item.name}")
    if item.path.is_relative_to(CLUSTER_CASES) and not any(map(item.get_closest_marker, TIMED)):
        LONG_ELECTION.extend(("--election", "2s"))
    names = inspect.signature(item.obj).parameters
    try:
        figure = item.obj(**{name: item.funcargs[name] for name in names if name in item.funcargs})
    except (Skip, pytest.skip.Exception) as reason:
        verdict.write(str(reason))
        return SKIPPED
    except pytest.xfail.Exception as reason:
        verdict.write(str(reason))
        return XFAILED
    except BaseException:
        failure = pytest.ExceptionInfo.from_current()
        failure.traceback = failure.traceback[1:]
        verdict.write(f"{headline(failure)}\n\n{failure.getrepr(style='short')}")
        return FAILED
    print(f"    {figure or 'done'}")
    return PASSED


def has_ended(pid):
    """Leaves the process unreaped, so that no other can get the id of its group."""
    return os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT | os.WNOHANG)


def wait_for_case(pid):
    """Returns the exit code. Also after a timeout or Ctrl-C, nothing of the case stays behind."""
    try:
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    finally:
        os.kill(pid, signal.SIGTERM)
        end_s = time.monotonic() + CLEAN_UP_S
        while not has_ended(pid) and time.monotonic() < end_s:
            time.sleep(0.05)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
        _, status = os.waitpid(pid, 0)
    return os.waitstatus_to_exitcode(status)


def pytest_pyfunc_call(pyfuncitem):
    """A `case_*` function gets a process of its own, because cases change users, limits, signals
    and the environment, and leave threads behind when they fail."""
    if not pyfuncitem.name.startswith("case_"):
        return None
    with tempfile.TemporaryFile("w+", errors="replace") as verdict:
        sys.stdout.flush()
        if (pid := os.fork()) == 0:
            code = FAILED
            try:
                code = run_case(pyfuncitem, verdict)
                verdict.flush()
                sys.stdout.flush()
            finally:
                os._exit(code)
        code = wait_for_case(pid)
        verdict.seek(0)
        said = verdict.read()
    if code == SKIPPED:
        pytest.skip(said)
    if code == XFAILED:
        pytest.xfail(said)
    if code != PASSED:
        pytest.fail(said or f"the case's process ended with {code}", pytrace=False)
    return True
