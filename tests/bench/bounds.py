"""The bounds on times and on shares of a core that stand in the tests.

A busy machine misses them, so scripts/check asserts only the behaviour of those tests. Here they
run one at a time with TENURE_TIME_BOUNDS=1, which makes each bound a failure. They use the debug
build: a bound that holds there holds in a release.
"""
import os
import subprocess
import types

from bed import ROOT
from cases import all_cases

# The cases of tests/cluster are found by what they call. These are the others.
OTHER_TESTS = ("client/test_client", "python/client", "python/threads", "pool/memory",
               "pool/docker", "container/compose", "chaos/compose")


def has_time_bound(function, seen):
    """True if the function reads TIME_BOUNDS, itself or through `check_time` or other test code."""
    codes, names = [function.__code__], set()
    for code in codes:
        names.update(code.co_names)
        codes += [each for each in code.co_consts if isinstance(each, types.CodeType)]
    seen.add(function)
    used = [function.__globals__.get(name) for name in names]
    used += [member for each in used if isinstance(each, type) for member in vars(each).values()]
    return "TIME_BOUNDS" in names or any(
        isinstance(each, types.FunctionType) and each not in seen and
        each.__code__.co_filename.startswith(ROOT) and has_time_bound(each, seen) for each in used)


def play():
    build = subprocess.run([os.path.join(ROOT, "tests", "ensure-built")], check=True, text=True,
                           stdout=subprocess.PIPE).stdout.strip()
    names = [f"cluster/{name}" for name, case in all_cases().items() if has_time_bound(case, set())]
    pattern = f"^({'|'.join([*names, *OTHER_TESTS])})$"
    return subprocess.run(["ctest", "--test-dir", build, "--output-on-failure", "-R", pattern],
                          env={**os.environ, "TENURE_TIME_BOUNDS": "1"}, check=False).returncode
