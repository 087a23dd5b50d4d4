"""Sidecars, and the invitations by which they join."""
import os

from harness import Node, check, wait_until

PREFIX = "eeeeeeee"


class Sidecar(Node):
    """A node whose command line names no data directory; its folder is its working directory."""

    def __init__(self, cluster, token, name="sidecar", port=None):
        super().__init__(cluster, len(cluster.nodes) + 1)
        cluster.nodes.append(self)
        os.rmdir(self.data)
        self.port = port or self.port
        token_path = os.path.join(self.folder, "token")
        with open(token_path, "w", encoding="ascii") as file:
            file.write(token)
        self.options = ["--ephemeral", "--name", name, *(
            ["--join-file", token_path] if cluster.tls else ["--join", token])]

    def command(self, join):
        arguments = super().command(join)
        at = arguments.index("--data")
        return arguments[:at] + arguments[at + 2:]

    def join(self):
        """Starts it, and returns its id once it has a seat and serves."""
        self.start()
        return self.wait_seated()

    def wait_seated(self, other_than=None):
        def seated():
            check(self.process.poll() is None, f"node {self.number} has ended")
            status = self.status()
            good = status and status["ready"] and status["role"] == "spare"
            return good and status["node_id"] != other_than and status["node_id"]
        return wait_until(seated, f"node {self.number} has a seat")

    def serve(self, key):
        with self.api() as api:
            outcome = api.retry(lambda: api.take(key, owner=key, ttl_ms=600_000))
            check(outcome["outcome"] == "GRANTED", f"{key}: {outcome}")
            check(api.retry(lambda: api.owner_of(key))["owner"] == key, f"{key} is read back")


def invite(cluster, node):
    """Members report their versions a moment after they join."""
    def token():
        code, out, err = cluster.cli(node, "cluster", "invite", "--ephemeral")
        check(code == 0 or "not reported" in err or "CA key" in err, f"invite: {code}: {err}")
        return out.strip()
    return wait_until(token, "a token for ephemeral nodes")


def seats(node):
    """The members by id, without nodes that have no role."""
    with node.api() as api:
        return {row["id"]: row for row in api.members() if row["role"] != "none"}
