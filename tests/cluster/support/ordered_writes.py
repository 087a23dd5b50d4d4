"""Writes over HTTP that their caller gives up, and their order through an upgrade."""
import contextlib
import http.client
import socket

from harness import Cluster, Node, check, equal_digests, wait_until
from http_api import HTTP, HttpApi
from late_writes import PATIENT, outcome

TTL_MS = 600_000
GIVE_UP_S = 0.4  # a node assumes that a client without `index` waits for 250 ms


def connect(stack: contextlib.ExitStack, node: Node, token_file: str, tls: bool = True) -> HttpApi:
    api = stack.enter_context(HttpApi(node, token_file, tls, timeout_s=60))
    wait_until(lambda: api.get("count").status == 200, "the node serves")
    return api


def wait_reported(cluster: Cluster) -> None:
    wait_until(lambda: all(node.status()["format_common"] for node in cluster.nodes[:3]),
               "all have reported their format")


def half_close(api: HttpApi) -> None:
    """To the node this is a hang-up, but the test can still see when the node is done."""
    socket.socket.shutdown(api.connection.sock, socket.SHUT_WR)


def end_of(api: HttpApi) -> str:
    try:
        reply = api.receive()
    except (OSError, http.client.HTTPException):
        return "dropped"
    return str(reply.json.get("error", {}).get("status", reply.status))


def upgrade(before: str) -> None:
    """An upgrade from format 5 under `format_max`, a downgrade, and then the upgrade for good."""
    with Cluster(4, options=HTTP, program=before, ready=False) as cluster:
        *voters, sidecar = cluster.nodes
        cluster.start(voters)
        sidecar.options.append("--no-vote")
        sidecar.start(join=cluster.entrance(voters[0]))
        cluster.wait_ready()
        token_file = cluster.token_file()

        def late_release(node: Node) -> int:
            with contextlib.ExitStack() as stack:
                api = connect(stack, node, token_file, tls=False)
                outcome(api, "acquire", key="k", owner="a", ttl_ms=TTL_MS)
                return int(api.post("release", key="k", owner="a", index="0", **PATIENT).status)

        def exchange(node: Node, program: str, *options: str) -> None:
            check(node.stop() == 0, "it stops in order")
            node.program, node.options = program, [*options]
            cluster.restart(node)

        def expect(statuses: list[int], version: int) -> None:
            wait_until(lambda: all(node.status()["format_common"] == version for node in voters),
                       f"all can use format {version}")
            wait_until(lambda: [late_release(node) for node in cluster.nodes] == statuses,
                       f"the nodes answer {statuses}")
            equal_digests(voters)
            check(all(node.status()["format"] == version for node in voters), "the format")

        for node in voters:
            exchange(node, "tenured", "--format-max", "5")
        expect([200, 200, 200, 400], 5)
        exchange(voters[0], before)
        for node in voters[1:]:
            exchange(node, "tenured")
        expect([400, 200, 200, 400], 5)
        exchange(voters[0], "tenured")
        expect([503, 503, 503, 400], 7)
        exchange(sidecar, "tenured", "--no-vote")
        expect([503, 503, 503, 503], 7)
