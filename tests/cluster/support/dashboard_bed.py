"""Clusters that serve the dashboard, and requests to its routes."""
import collections
import contextlib
import http.client
import json
import urllib.parse

from browser import open_browser
from harness import Cluster, check, free_port, wait_until

HOUR_MS = 3_600_000
MARKUP = '<script>window.ran=1</script><img src=x onerror="window.ran=1">'
SECRET = "s3cret-value"
COUNTS_MAX = 1500  # of one reply
HOLD_REPLIES = """
    const [part, plainFetch] = [arguments[0], window.fetch];
    const { promise, resolve } = Promise.withResolvers();
    window.fetch = (url, options) => (String(url).includes(part)
        ? promise.then(() => plainFetch(url)) : plainFetch(url, options));
    window.passReplies = () => { window.fetch = plainFetch; resolve(); };"""


@contextlib.contextmanager
def cluster_with_http(count, *init_arguments):
    """Each node is named nodeN and keeps its `http_port`. The second of two is a spare."""
    with Cluster(count, ready=False) as cluster:
        for node in cluster.nodes:
            node.http_port = free_port()
            node.options = ["--http", f"127.0.0.1:{node.http_port}", "--name", f"node{node.number}"]
        first, *others = cluster.nodes
        cluster.found(*init_arguments)
        for node in others:
            node.options += ["--no-vote"] if count == 2 else []
            node.start(join=cluster.entrance(first))
        cluster.wait_ready()
        wait_until(lambda: all(node.is_member() for node in others), "all are members")
        wait_until(lambda: cluster.count_voters() == (3 if count >= 3 else 1), "the voters")
        yield cluster


@contextlib.contextmanager
def open_dashboard(width=1280):
    """(browser, cluster, node, api) with the live page of a cluster of one."""
    with open_browser() as browser, cluster_with_http(1, "--voters", "1") as cluster:
        node = cluster.nodes[0]
        browser.resize(width, 800)
        browser.open(f"http://127.0.0.1:{node.http_port}/")
        browser.wait_for("#live", "Live")
        with node.api(30) as api:
            yield browser, cluster, node, api
        said = [entry for entry in browser.complaints() if entry["source"] != "network"]
        check(not said, f"the console says {said}")


@contextlib.contextmanager
def held_replies(browser, part):
    """The page's requests with that in their address get no answer before the block ends."""
    browser.run(HOLD_REPLIES, part)
    yield
    browser.run("window.passReplies()")


def get(node, path, headers=None, **query):
    """(status, body as text)"""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.http_port, 20)) as link:
        text = urllib.parse.urlencode(query, quote_via=urllib.parse.quote)
        link.request("GET", f"{path}?{text}", headers=headers or {})
        reply = link.getresponse()
        return reply.status, reply.read().decode()


def counts_of(node, kind):
    counts, cursor = collections.Counter(), {}
    while cursor is not None:
        reply = json.loads(get(node, f"/api/{kind}", **cursor)[1])
        check(len(reply["counts"]) <= COUNTS_MAX, f"{len(reply['counts'])} names in one reply")
        counts, cursor = counts + collections.Counter(reply["counts"]), reply["next"]
    return counts


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][name]
