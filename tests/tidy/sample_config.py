#!/usr/bin/env -S /bin/sh -c 'exec "${0%/*}/../../scripts/python" "$0" "$@"'
"""Checks that the sample configuration of docs/configuration.md is what `tenured` takes.

Usage: sample_config.py TENURED

The one block marked `conf` must pass `--check-config`, and the table below it must name every
option there is, so that the documentation cannot fall behind the parser.
"""
import argparse
import os
import re
import subprocess
import sys
import tempfile

DOCUMENT = os.path.join(os.path.dirname(os.path.abspath(__file__)),
                        "..", "..", "docs", "configuration.md")


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("tenured")
    tenured = parser.parse_args().tenured
    with open(DOCUMENT, encoding="utf-8") as file:
        sample, rest = re.search(r"^```conf\n(.*?)^```(.*?)^## ", file.read(), re.M | re.S).groups()
    with tempfile.NamedTemporaryFile("w", suffix=".conf") as file:
        file.write(sample)
        file.flush()
        own = ["--data", f"{file.name}.data", "--socket", f"{file.name}.sock",
               "--listen", "127.0.0.1:0"]  # the defaults may be in use, or be root's
        done = subprocess.run([tenured, "--config", file.name, "--check-config", *own],
                              capture_output=True, text=True, timeout=20, check=False)
    sys.stdout.write(done.stdout + done.stderr)
    if done.returncode != 0:
        sys.exit(f"the sample is refused with exit {done.returncode}")
    named = set(re.findall(r"`(\w+)`", "".join(re.findall(r"^\|.*", rest, re.M))))
    known = set(re.findall(r"^#?\s*(\w+) = ", done.stdout, re.M))
    known.add("join")  # printed only where it is set
    if named != known:
        sys.exit(f"only in the table: {sorted(named - known)}; missing: {sorted(known - named)}")


if __name__ == "__main__":
    main()
