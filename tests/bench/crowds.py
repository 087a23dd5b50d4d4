#!/usr/bin/env -S /bin/sh -c 'exec "${0%/*}/../../scripts/python" -B "$0" "$@"'
"""What long lines cost, and how many callers come back from an outage: see crowd/README.md.

  tests/bench/crowds.py                       every client, shape and fault of the tables
  tests/bench/crowds.py --shapes lines --clients asyncio --lengths 200,2000
  tests/bench/crowds.py --shapes lines --clients threads,bare     beside a threading.Lock
  tests/bench/crowds.py --shapes pace         the locks of C and Go, in turns
  tests/bench/crowds.py --clients c --shapes one_key --faults calm,drops
  tests/bench/crowds.py --against DIR         in turns with the tree that is built in DIR/build/dev
  tests/bench/crowds.py --busy 8 --jobs 2     beside eight processes that only compute
  tests/bench/crowds.py --clients etcd,redis-py
  tests/bench/crowds.py --shapes distinct --faults calm --callers 200 --round-trip 100
  tests/bench/crowds.py --shapes own_keys --faults calm --callers 300
  tests/bench/crowds.py --shapes distinct --faults killed,frozen --callers 1

It needs root. It uses the build in TENURE_BUILD, with the targets tenured, tenure, virtual_hosts
and crowd_driver, and else makes the debug build. The exit code is 1 if a client of this tree misses
a bound. The bounds on times count only without --busy and --jobs, and need the fault `calm`.
"""
import argparse
import contextlib
import dataclasses
import functools
import itertools
import multiprocessing
import os
import resource
import subprocess
import sys
from concurrent.futures import Executor, ProcessPoolExecutor

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path += [os.path.join(HERE, name) for name in ("crowd", "../cluster/support", "../compat")]

COLUMNS = ("lost", "unserved", "errors", "dials_per_s", "handshakes", "first_s", "last_s",
           "gather_s", "overtakers", "writes_per_s")


def names_of(*known):
    def parse_names(text):
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"{min(unknown)} is none of {', '.join(known)}")
        return text.split(",")
    return parse_names


def parse():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    for option, default, others in (("clients", "c,threads,asyncio,node,go", "bare,etcd,redis-py"),
                                    ("shapes", "lines,distinct,one_key", "own_keys,pace"),
                                    ("faults", "calm,killed,restart,drops,resets", "frozen")):
        parser.add_argument(f"--{option}", type=names_of(*f"{default},{others}".split(",")),
                            default=default, help=f"by default {default}; also {others}")
    parser.add_argument("--callers", type=int, default=500, metavar="COUNT")
    parser.add_argument("--lengths", default="200,2000,10000", metavar="COUNTS",
                        type=lambda text: sorted(map(int, text.split(","))),
                        help="of the lines; by default %(default)s")
    parser.add_argument("--round-trip", type=int, default=0, metavar="MS", help="to the servers")
    parser.add_argument("--busy", type=int, default=0, metavar="COUNT")
    parser.add_argument("--jobs", type=int, default=1, metavar="COUNT", help="cells at a time")
    parser.add_argument("--against", metavar="DIR")
    parser.add_argument("--etcd", metavar="PATH", help="the etcd to measure, not Debian 13's")
    parser.add_argument("--redis", metavar="PATH", help="the same for redis-server")
    options = parser.parse_args()
    if "bare" in options.clients and options.shapes != ["lines"]:
        parser.error("the client bare needs --shapes lines")
    return options


def makes_sense(cell):
    """etcd's mutex needs a session for each waiter, redis-py's lock has no queue, and one Redis
    has no other node."""
    if cell.client == "redis-py" and cell.fault in ("killed", "frozen"):
        return False
    return cell.shape == "distinct" or cell.client not in ("etcd", "redis-py")


def play_in(play, tree, *arguments):
    """Returns the figures, or why there are none."""
    os.environ["TENURE_HOLDERS_TREE"] = tree
    try:
        return play(*arguments)
    except Exception as failure:
        return repr(failure)


@contextlib.contextmanager
def computing(count):
    processes = [subprocess.Popen(["sh", "-c", "while kill -0 $PPID; do :; done"])
                 for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def print_row(names, columns=(), values=()):
    print(*(f"{name:8}" for name in names),
          *(f"{value:>{len(column)}{'.2f' if isinstance(value, float) else ''}}"
            for column, value in zip(columns, values)), flush=True)


def run_lines(options: argparse.Namespace, trees: list[str], pool: Executor) -> list[str]:
    """Prints the table of the lines, and returns the bounds that they missed."""
    from crowd_lines import COLUMNS, DOORS, missed_bounds, play
    plays = [(tree, client, door, options.lengths) for client in options.clients
             for door in DOORS.get(client, ()) for tree in trees]
    missed = []
    print_row(("client", "door", "waiters", "tree"), COLUMNS, COLUMNS)
    for (tree, client, door, _), lines in zip(
            plays, pool.map(functools.partial(play_in, play), *zip(*plays))):
        whose = "other" if tree else "this"
        if isinstance(lines, str):
            print_row((client, door, "", whose, lines))
            texts = ["it did not end"]
        else:
            for length, figures in lines.items():
                print_row((client, door, str(length), whose), COLUMNS, map(figures.get, COLUMNS))
            texts = [] if client == "bare" else missed_bounds(lines)
        missed += [f"{client} {door}: {text}" for text in texts if not tree]
    return missed


def run_pace() -> list[str]:
    """The same for the shape `pace`."""
    from crowd_pace import COLUMNS, RATIO_MIN, play
    missed = []
    print_row(("door", "callers"), COLUMNS, COLUMNS)
    for door in ("socket", "port"):
        for callers, figures in play(door).items():
            print_row((door, str(callers)), COLUMNS, figures.values())
            if figures["c_over_go"] < RATIO_MIN:
                missed.append(f"c {door}: with {callers} callers, it is slower than Go")
    return missed


def run_outages(options: argparse.Namespace, trees: list[str], pool: Executor) -> list[str]:
    """The same for the other shapes."""
    from crowd_cell import Cell, missed_counts, missed_times, play
    from crowd_sites import CLIENTS, prepare_peers
    if set(options.clients) - set(CLIENTS):
        prepare_peers(options.etcd, options.redis)
    shapes = [shape for shape in options.shapes if shape not in ("lines", "pace")]
    cells = filter(makes_sense, (
        Cell(*names, options.callers, options.round_trip)
        for names in itertools.product(options.clients, shapes, options.faults)))
    plays = [(tree, cell) for cell in cells for tree in trees]
    judges_times, results, missed = not options.busy and options.jobs == 1, {}, []
    print_row(("client", "shape", "fault", "tree"), COLUMNS, COLUMNS)
    for (tree, cell), figures in zip(
            plays, pool.map(functools.partial(play_in, play), *zip(*plays))):
        names = cell.client, cell.shape, cell.fault, "other" if tree else "this"
        if isinstance(figures, str):
            print_row((*names, figures))
            missed += [] if tree else [(cell, "it did not end")]
            continue
        print_row(names, COLUMNS, [figures.get(column, "") for column in COLUMNS])
        if not tree and cell.client in CLIENTS:
            results[cell] = figures
            calm = judges_times and results.get(dataclasses.replace(cell, fault="calm"))
            texts = missed_counts(cell, figures) + (missed_times(figures, calm) if calm else [])
            missed += [(cell, text) for text in texts]
    return [f"{cell.client} {cell.shape} {cell.fault}: {text}" for cell, text in missed]


def main():
    options = parse()
    os.environ["TENURE_BUILD"] = os.path.abspath(subprocess.check_output(
        [os.path.join(HERE, "..", "ensure-built")], text=True).strip())
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    trees, missed = ["", *([options.against] if options.against else [])], []
    forking = multiprocessing.get_context("fork")  # the workers need this process's settings
    with computing(options.busy), ProcessPoolExecutor(options.jobs, forking) as pool:
        if "lines" in options.shapes:
            missed += run_lines(options, trees, pool)
        if "pace" in options.shapes:
            missed += run_pace()
        if set(options.shapes) - {"lines", "pace"}:
            missed += run_outages(options, trees, pool)
    for text in missed:
        print(f"MISSED {text}")
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
