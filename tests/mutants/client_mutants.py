"""Tries the planted bugs of `client_list`. Each is put into a copy of the tree, in which one
cell of tests/holders then has to fail with the finding that the list names."""
import os
import re
import subprocess
import sys

from plant import Change, read_list, read_tree, replaced, write_tree

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
TREE = os.path.join(ROOT, "build", "client_mutants")
TARGETS = ("tenured", "tenure", "holder_driver", "caller_driver", "virtual_hosts")


def read_mutants(list_name: str) -> dict[str, Change]:
    names, changes = read_list(os.path.join(HERE, list_name))
    return dict(zip(names, changes, strict=True))


def build_with(change: Change) -> None:
    contents = read_tree(ROOT)
    contents[change.path] = replaced(contents[change.path].decode(), change).encode()
    write_tree(ROOT, TREE, contents)
    for command in (["cmake", "--preset", "dev"],
                    ["cmake", "--build", "--preset", "dev", "-j", str(os.cpu_count()), "--target",
                     *TARGETS]):
        done = subprocess.run(command, cwd=TREE, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise SystemExit(done.stdout[-4000:] + done.stderr[-2000:])


def by_holders(change: Change) -> str | None:
    """The finding of the cell, or None. A cell that is skipped has found nothing."""
    build_with(change)
    cell, pattern = change.finding.split(maxsplit=1)
    environment = dict(os.environ, TENURE_BUILD=os.path.join(TREE, "build", "dev"))
    # The callers that give up meet a fault by chance, so they get their long count.
    case, rounds = (("given_up", "long") if cell.endswith(("-calm", "-pauses")) else
                    ("holders", "quick"))
    done = subprocess.run([sys.executable, "-m", "pytest", "-q", "--rounds", rounds,
                           f"tests/holders/test_{case}.py::case_{case}[{cell}]"],
                          cwd=TREE, env=environment, capture_output=True, text=True, check=False)
    said = re.search(rf"(?m)^E +({pattern})", done.stdout)
    if done.returncode == 0 or not said:
        print(done.stdout[-2000:])
        return None
    return f"holders, {cell}: {said[1]}"
