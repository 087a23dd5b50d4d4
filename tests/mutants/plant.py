"""Makes a copy of the source tree with all planted bugs of `list` in it: `plant.py ROOT TREE`.
Without TREE it only looks whether each of them, and of the other lists, still has its place.

TENURE_MUTANT, a number, chooses the one that is on while a program runs; 0 or nothing: none. Files
that did not change keep their time, so that the tree is built again as little as possible.
"""
import os
import re
import subprocess
import sys

HEADER = "tests/mutants/mutant.h"
GUARD = """/* Which planted bug is on: TENURE_MUTANT. */
#ifndef TESTS_MUTANTS_MUTANT_H_
#define TESTS_MUTANTS_MUTANT_H_

#include <stdlib.h>

static inline int mutant(int number)
{
    static int chosen = -1;
    if (chosen < 0) {
        const char *text = getenv("TENURE_MUTANT");
        chosen = text == nullptr ? 0 : (int)strtol(text, NULL, 10);
    }
    return chosen == number;
}

#endif
"""


class Change:
    """One place that a mutant changes."""

    def __init__(self, number, path):
        self.number, self.path = number, path
        self.before, self.old, self.new = "", [], []
        self.finding = ""  # the check that has to find it, if the list names one


def read_list(path):
    """([name, ...] in the order of their numbers, [Change, ...])."""
    names, changes = [], []
    with open(path, encoding="utf-8") as lines:
        for line in lines:
            mark, _, text = line.rstrip("\n").partition(" ")
            if mark == "==":
                name, file = text.split()
                names.append(name)
            elif mark == "?":
                changes[-1].finding = text
            elif mark in ("@", "-", "+"):
                change = changes[-1] if changes else None
                begins = change is None or change.number != len(names) or change.new and mark != "+"
                if begins:
                    change = Change(len(names), file)
                    changes.append(change)
                if mark == "@":
                    change.before = text
                else:
                    (change.old if mark == "-" else change.new).append(text)
    return names, changes


def place_of(source, change):
    """Where the code begins, and its text there. Line breaks may differ from the list."""
    def pattern(code):
        return re.compile(r"\s+".join(map(re.escape, code.split())).replace(r"\(", r"\(\s*"))
    old = "\n".join(change.old)
    start = pattern(change.before).search(source)
    found = list(pattern(old).finditer(source, start.start())) if start else []
    if not found or (not change.before and len(found) != 1):
        raise SystemExit(f"mutants: {change.path} does not have this once: {old}")
    return found[0].start(), found[0][0]


def replaced(source: str, change: Change) -> str:
    """The file with this one change always on."""
    at, old = place_of(source, change)
    return source[:at] + "\n".join(change.new) + source[at + len(old):]


def planted(source, changes):
    """The file with all its changes, each behind its number."""
    places = {}
    for change in changes:
        at, old = place_of(source, change)
        places.setdefault((at, old), []).append(change)
    for (at, old), here in sorted(places.items(), reverse=True):
        text = old if old.endswith(";") else f"({old})"
        for change in here:
            new = "\n".join(change.new)
            if old.endswith(";"):
                text = f"if (mutant({change.number})) {{ {new} }} else {{ {text} }}"
            else:
                text = f"(mutant({change.number}) ? ({new}) : {text})"
        source = source[:at] + text + source[at + len(old):]
    return re.sub(r"(?m)^#include ", f'#include "{HEADER}"\n#include ', source, count=1)


def read_tree(root):
    """The content of each file that git knows or would add."""
    files = subprocess.run(["git", "-C", root, "ls-files", "-z", "--cached", "--others",
                            "--exclude-standard"], check=True, capture_output=True, text=True)
    contents = {}
    for path in files.stdout.split("\0"):
        full = os.path.join(root, path)
        if path and os.path.isfile(full):
            with open(full, "rb") as file:
                contents[path] = file.read()
    return contents


def write_tree(root, tree, contents):
    for path, content in contents.items():
        target = os.path.join(tree, path)
        os.makedirs(os.path.dirname(target), exist_ok=True)
        source = os.path.join(root, path)
        if os.path.islink(target):
            os.remove(target)
        if os.path.islink(source):  # Node.js looks for a module's imports beside its real file.
            if os.path.exists(target):
                os.remove(target)
            os.symlink(os.readlink(source), target)
            continue
        if os.path.isfile(target):
            with open(target, "rb") as file:
                if file.read() == content:
                    continue
        with open(target, "wb") as file:
            file.write(content)
        if os.path.isfile(source):
            os.chmod(target, os.stat(source).st_mode)


def main():
    root, tree = sys.argv[1], sys.argv[2] if len(sys.argv) > 2 else None
    contents = {HEADER: GUARD.encode(), **read_tree(root)}
    for name in ("client_list", "python_list"):
        for change in read_list(os.path.join(root, "tests/mutants", name))[1]:
            place_of(contents[change.path].decode(), change)
    _, changes = read_list(os.path.join(root, "tests/mutants/list"))
    for path in {change.path for change in changes}:
        here = [change for change in changes if change.path == path]
        contents[path] = planted(contents[path].decode(), here).encode()
    if tree:
        write_tree(root, tree, contents)


if __name__ == "__main__":
    main()
