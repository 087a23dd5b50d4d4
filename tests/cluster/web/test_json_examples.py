"""The programs in client/examples/http, and one on the Node.js client, against a real node through
TLS: each locks, renews, stops its work after a loss, and takes part in an election."""
import contextlib
import os
import shutil
import subprocess
import time

import pytest

from harness import Cluster, check, check_time, free_port, wait_until
from http_api import HTTP, port_of
from http_examples import EXAMPLES, Example, build_go_example, needs, slow_replies

TTL_S = 5
NODE_CLIENT = os.path.join(EXAMPLES, "../../node/tenure.mjs")
NODE_LOCK = os.path.join(os.path.dirname(os.path.abspath(__file__)), "node_lock.mjs")


def play(cluster, command, work):
    """`work(seconds)` gives the arguments for work that takes so long."""
    node, token_file = cluster.nodes[0], cluster.token_file("app", "lock", "default")
    names = "TENURE_TOKEN_FILE", "SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "CURL_CA_BUNDLE"
    environment = {"PATH": os.environ["PATH"], "TENURE_HTTP": f"https://localhost:{port_of(node)}",
                   "TENURE_TTL_MS": str(TTL_S * 1000), **dict.fromkeys(names, token_file)}
    with contextlib.ExitStack() as running, node.api() as api:
        def start(*arguments):
            return running.enter_context(Example(cluster, [*command, *arguments], environment))

        first = start("lock", "job", *work(TTL_S + 1))
        token = first.token()
        second = start("lock", "job", *work(600))
        observer = start("observe", "the leader")

        def follows(*address):
            wait_until(lambda: observer.lines("leader")[-1:] == [["leader", *address]],
                       f"the observer sees {address}")

        follows()
        one = start("campaign", "the leader", "one:80", *work(600))
        follows("one:80")
        other = start("campaign", "the leader", "other:80", *work(600))
        wait_until(lambda: api.result("describe", key="the leader")["waiting"], "a candidate waits")
        one.token()
        one.process.terminate()
        one.process.wait(20)
        lease = api.owner_of("the leader")
        check(not one.works() and (not lease or lease["meta"] != b"one:80"), "a leader resigns")
        follows("other:80")
        term = other.token()
        api.take("the leader", owner="preferred", ttl_ms=600000, meta=b"third:80")
        follows("third:80")
        wait_until(lambda: not other.works(), "a deposed leader stops")
        api.one("release", "the leader", owner="preferred")
        check(other.token(2) > term, "it campaigns again")
        check(first.process.wait(30) == 0, "a lock is renewed beyond its TTL")
        check(second.token() > token, "the waiter is next")
        node.pause()
        paused_s = time.monotonic()
        wait_until(lambda: not second.works(), "the work stops without an answer", 2 * TTL_S)
        check_time(time.monotonic() - paused_s < TTL_S, "the work stops before the lease ends")
        node.resume()
        check(second.process.wait(30) != 0, "a lost lock is a failure")


def follow_page(cluster):
    """Runs the commands at the top of docs/http.md, and then those of its semaphore."""
    with open(os.path.join(EXAMPLES, "../../../docs/http.md"), encoding="utf-8") as page:
        text = page.read()
    first, holders = (block.split("```")[0] for block in text.split("```sh\n")[1:3])
    [permit] = (line.strip() for line in text.splitlines() if '"permits": [' in line)
    commands = f"{first}api acquire --json '{permit}' >/dev/null\n{holders}"
    node = cluster.nodes[0]
    done = subprocess.run(
        ["bash", "-ec", commands.replace(":7421", f":{port_of(node)}")], cwd=cluster.folder,
        env={"PATH": f"{cluster.build}:{os.defpath}", "TENURE_SOCKET": node.socket_path},
        capture_output=True, text=True, timeout=60, check=False)
    check(all(word in done.stdout for word in ("GRANTED", '"owner":"ci-17"', "RELEASED")),
          f"docs/http.md: {done.stdout}{done.stderr}")
    holder = '{\n  "key": "exports/ci-17",\n  "owner": "ci-17",\n  "weight": 1\n}\n'
    check(done.stdout.endswith(holder), f"docs/http.md shows no holder: {done.stdout}{done.stderr}")


@pytest.mark.time_bound
@pytest.mark.timeout(180)
def case_json_example_go():
    with Cluster(1, options=HTTP) as cluster:
        program = os.path.join(cluster.folder, "lock")
        build_go_example(program)
        play(cluster, [program], lambda seconds: [str(seconds)])


@pytest.mark.time_bound
def case_json_example_node():
    needs("node")
    with Cluster(1, options=HTTP) as cluster:
        play(cluster, ["node", NODE_LOCK], lambda seconds: [str(seconds)])


@pytest.mark.time_bound
def case_json_example_node_blocked():
    """Work that blocks the event loop beyond the TTL ends before any timer has fired."""
    needs("node")
    with Cluster(1, options=HTTP) as cluster:
        blocker = os.path.join(cluster.folder, "block.cjs")
        with open(blocker, "w", encoding="ascii") as file:
            file.write("console.log = (word) => word === 'stopped' && Atomics.wait("
                       f"new Int32Array(new SharedArrayBuffer(4)), 0, 0, {TTL_S * 1000});")
        done = subprocess.run(
            ["node", "--require", blocker, NODE_LOCK, "lock", "job", "0"],
            env={"PATH": os.environ["PATH"], "TENURE_TOKEN_FILE": cluster.token_file(),
                 "TENURE_TTL_MS": str(TTL_S * 1000),
                 "TENURE_HTTP": f"http://127.0.0.1:{port_of(cluster.nodes[0])}"},
            capture_output=True, text=True, timeout=60, check=False)
        check((done.returncode, done.stderr) == (1, ""), f"the loss is not reported: {done}")


def case_json_example_node_slow_link():
    """The client repeats a write after 1 s, and still learns the index from the first answer."""
    needs("node")
    with Cluster(1, options=HTTP) as cluster, slow_replies(port_of(cluster.nodes[0]), 1.1) as port:
        command = ["node", NODE_LOCK, "lock", "job", "600"]
        environment = {"PATH": os.environ["PATH"], "TENURE_TOKEN_FILE": cluster.token_file(),
                       "TENURE_TTL_MS": "60000", "TENURE_HTTP": f"http://127.0.0.1:{port}"}
        with Example(cluster, command, environment) as holder, cluster.nodes[0].api() as api:
            holder.token()
            # As a renewal whose reply was lost, this overtakes the first attempt of the release.
            api.renew("job", owner=api.owner_of("job")["owner"], ttl_ms=60000)
            holder.process.terminate()
            holder.process.wait(30)
            check(api.owner_of("job") is None, "the lease was not released")


NODE_PROGRAM = """
import assert from "node:assert/strict";
assert.throws(() => new Tenure({ urls: ["node1:7421"] }), TypeError);
assert.throws(() => new Tenure({ urls: ["http://node1"], ttlMs: 10 }), RangeError);
await assert.rejects(tenure.hold("", () => {}), /INVALID/);
await assert.rejects(tenure.hold("job", () => JSON.parse("")), SyntaxError);
assert.equal(await tenure.hold("job", () => 42), 42);
const soon = () => ({ signal: AbortSignal.timeout(1000) });
await assert.rejects(tenure.hold("taken", assert.fail, soon()), { name: "TimeoutError" });
const seen = new AbortController();
await assert.rejects(tenure.observe("taken", (lease) => seen.abort(lease.owner), seen),
                     { cause: "other" });
const work = ({ token, signal }) => new Promise((end) => {
  console.log("started", token);
  signal.onabort = end;
});
await assert.rejects(tenure.hold("lost", work),
                     { constructor: LeaseLost, cause: "taken", taker: "other" });
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10000);
await assert.rejects(tenure.hold("blocked", block), { cause: "paused" });
"""


@pytest.mark.silence
def case_json_example_node_imported():
    """The program of docs/node.md with a node that is down, and then the errors of each call."""
    needs("node")
    with open(os.path.join(EXAMPLES, "../../../docs/node.md"), encoding="utf-8") as page:
        blocks = [part.split("```")[0] for part in page.read().split("```js\n")[1:]]
    lines = "".join(blocks).replace("tenure-client", "./lock.mjs").splitlines(keepends=True)
    program = "".join(line for number, line in enumerate(lines)  # each import only once
                      if not line.startswith("import ") or line not in lines[:number])
    with Cluster(1, options=HTTP) as cluster, cluster.nodes[0].api() as api:
        ports = free_port(), free_port(), port_of(cluster.nodes[0])
        for number, port in enumerate(ports, 1):
            program = program.replace(f"node{number}:7421", f"localhost:{port}")
        os.symlink(NODE_CLIENT, f"{cluster.folder}/lock.mjs")
        shutil.copy(cluster.token_file(), f"{cluster.folder}/app.token")
        with open(f"{cluster.folder}/main.mjs", "w", encoding="utf-8") as file:
            file.write(program + NODE_PROGRAM)
        api.take("taken", owner="other", ttl_ms=600000)
        command = ["env", "-C", cluster.folder, "node", "main.mjs"]
        with Example(cluster, command, {"PATH": os.environ["PATH"]}) as example:
            example.token()
            check(example.lines("deploying"), "the page's program runs")
            check(example.lines("reporting") and not api.owner_of("report"),
                  "the page's `await using` runs and releases")
            check(example.lines("lost:") == [["lost:", "max_hold"]],
                  "the page's `catch` finds the loss when the block throws too")
            check(example.lines("exporting"), "the page's semaphore runs")
            check(example.lines("reading,"), "the page's read lock runs")
            check(example.lines("leading"), "the page's election runs")
            check(not api.result("describe", key="taken")["waiting"], "a ticket is left")
            check(not api.owner_of("job") and not api.owner_of("deploy"), "a lease is left")
            api.take("lost", owner="other", ttl_ms=600000)
            check(example.process.wait(60) == 0, "the program ends by itself")


@pytest.mark.silence
def case_json_example_curl():
    needs("curl", "jq")
    with Cluster(1, options=HTTP) as cluster:
        follow_page(cluster)
        play(cluster, [os.path.join(EXAMPLES, "lock.sh")],
             lambda seconds: ["sh", "-c", f'echo started "$TENURE_TOKEN" $$; exec sleep {seconds}'])
