#!/usr/bin/env -S /bin/sh -c 'exec "${0%/*}/../../scripts/python" -B "$0" "$@"'
"""Checks that every method and operation is complete. Usage: methods.py

A method of `enum proto_method` needs its row in the table, its entry in the list of
docs/protocol.md (with a star if it is for administrators), and its call in the C and the Python
client. An operation needs its row. Each of these is then taken away once, and must be missed.
"""
import argparse
import os
import re
import sys

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
FILES = {
    "enum": ["client/protocol/methods.h"],
    "table": ["client/protocol/methods.c"],
    "manual": ["docs/protocol.md"],
    "c": ["client/tenure.h", "client/tenure_admin.h", "client/rpc/base/watch_stream.c",
          "client/rpc/remote/remote_conn.c"],
    "kinds": ["fsm/codec/types.h"],
    "operations": ["fsm/codec/operations.c"],
}

# How the C client sends the methods that have no public call of their own name. The library sends
# `hello` and `close_channel` by itself, so they need no public call.
C_SENDERS = {"watch": r"\btenure_watch_create\(", "hello": r"\.method = PROTO_METHOD_HELLO\b",
             "close_channel": r"\bPROTO_METHOD_CLOSE_CHANNEL\b"}

# (source, text in it, what stands there instead, a part of the finding)
FAULTS = [
    ("enum", "    PROTO_METHOD_TAKE,", "    PROTO_METHOD_TAKE, PROTO_METHOD_NEW,", "new: no row"),
    ("table", "[PROTO_METHOD_COUNT]", "[0]", "count: no row"),
    ("table", '"count"', '"cuont"', "count: no row"),
    ("manual", "`list`, `count`, `namespaces`", "`list`, `namespaces`", "count: no entry"),
    ("manual", "`purge`*", "`purge`", "purge: the star"),
    ("c", "TENURE_CALL(count)", "", "count: no call in the C"),
    ("c", "PROTO_METHOD_HELLO", "0", "hello: no call in the C"),
    ("python", "def count(", "def other(", "count: no call in the Python"),
    ("operations", "[OP_KIND_LOSS]", "[0]", "OP_KIND_LOSS: no row"),
]


def read(path):
    with open(os.path.join(ROOT, path), encoding="utf-8") as file:
        return file.read()


def read_sources():
    sources = {name: "".join(map(read, paths)) for name, paths in FILES.items()}
    sources["c"] = re.sub(r"/\*.*?\*/", "", sources["c"], flags=re.S)  # a mention is no call
    sys.path.insert(0, os.path.join(ROOT, "client", "python"))
    import tenure
    import tenure.aio
    names = set(dir(tenure.Client)) & set(dir(tenure.aio.Client))
    # The client sends `close_channel` by itself.
    channels = read("client/python/tenure/_internal/rpc/remote/channels.py")
    names |= set(re.findall(r'Request\("(\w+)"', channels))
    return {**sources, "python": "".join(f"def {name}(" for name in names)}


def constants(text, enum, prefix):
    body = re.search(rf"enum {enum} {{(.*?)}};", text, re.S)[1]
    return re.findall(rf"\b{prefix}\w+", re.sub(r"/\*.*?\*/", "", body, flags=re.S))


def method_findings(constant, sources):
    name = constant.removeprefix("PROTO_METHOD_").lower()
    row = re.search(rf'\[{constant}\] =\s*{{"{name}",[^,]+,[^,]+,([^,]+),', sources["table"])
    entry = re.search(rf"`{name}`(\*?)", re.search(r"^Methods: [^.]*", sources["manual"], re.M)[0])
    if not row:
        yield f"{name}: no row in client/protocol/methods.c"
    if row and row[1].strip() == "CALLER_REDIS":
        return  # only the node itself can ask for it
    if not entry:
        yield f"{name}: no entry in the list of methods of docs/protocol.md"
    if row and entry and bool(entry[1]) == bool(re.search("READERS|WRITERS|CALLER_LOCAL", row[1])):
        yield f"{name}: the star in docs/protocol.md does not match the callers of its row"
    c_call = C_SENDERS.get(name, rf"\btenure_{name}\(|TENURE_(PERMIT_)?CALL\({name}\)")
    calls = {"C": re.search(c_call, sources["c"]),
             "Python": f"def {name}(" in sources["python"]}
    for client, has_call in calls.items():
        if not has_call:
            yield f"{name}: no call in the {client} client"


def findings(sources):
    found = [finding for constant in constants(sources["enum"], "proto_method", "PROTO_METHOD_")
             for finding in method_findings(constant, sources)]
    return found + [f"{constant}: no row in fsm/codec/operations.c"
                    for constant in constants(sources["kinds"], "op_kind", "OP_KIND_")
                    if f"[{constant}] =" not in sources["operations"]]


def main():
    argparse.ArgumentParser(usage=__doc__).parse_args()
    sources = read_sources()
    found = findings(sources)
    for source, old, new, wanted in FAULTS:
        broken = {**sources, source: sources[source].replace(old, new)}
        if not any(wanted in finding for finding in findings(broken)):
            found.append(f"the check does not notice when {old!r} becomes {new!r}")
    print("\n".join(found) or "every method and operation is complete")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
