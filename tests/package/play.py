"""Plays one case of this folder: `play.py CASE [ROUNDS]`."""
import os
import subprocess
import sys

import contents
import installed
import unit
from cases import SKIPPED, play
from harness import leave_on_sigterm

CASES = {"notify": unit.case_notify, "filter": unit.case_filter, "contents": contents.case_contents,
         "bookworm": lambda _rounds: installed.play("bookworm"),
         "trixie": lambda _rounds: installed.play("trixie")}


def main():
    leave_on_sigterm()
    name = sys.argv[1] if len(sys.argv) > 1 else None
    if name not in CASES:
        sys.exit(f"usage: tests/package/run {'|'.join(CASES)} [ROUNDS]")
    if name in ("notify", "filter"):
        os.environ["TENURE_BUILD"] = subprocess.check_output(["../ensure-built"], text=True).strip()
    sys.exit({"OK": 0, "SKIPPED": SKIPPED}.get(play(name, CASES[name], 1, "package"), 1))


if __name__ == "__main__":
    main()
