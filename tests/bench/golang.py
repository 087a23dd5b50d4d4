"""Builds the benchmarks' programs in Go."""
import functools
import os
import subprocess

from go_toolchain import Unusable, find_go

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "go_load")


@functools.cache
def program(programs, package="", source=SOURCE):
    path = os.path.join(programs, package or os.path.basename(source))
    try:
        go = find_go(source)
    except Unusable as reason:
        raise SystemExit(f"bench: {reason}") from None
    subprocess.run([go, "build", "-buildvcs=false", "-o", path, f"./{package}"], cwd=source,
                   check=True)
    return path
