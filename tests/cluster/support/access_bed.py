"""For tests of access rules: clusters with every port, and callers of each kind."""
import base64
import contextlib
import http.client
import json
import os
import re

from api import Api
from harness import Cluster, Skip, check, free_port, wait_until
from redis_port import Wire

TTL_MS = 600_000
WRONG_TOKEN = "tenure_" + "0" * 64


def open_cluster(count, options=(), **keywords):
    """A Cluster that is not started yet. Any user may open its sockets, and it has all ports."""
    if os.geteuid() != 0:
        raise Skip("only root can connect as other users")
    cluster = Cluster(count, ["--socket-mode", "0666", *options], ready=False, with_api=True,
                      **keywords)
    os.chmod(cluster.folder, 0o711)
    for node in cluster.nodes:
        os.chmod(node.folder, 0o711)
        node.redis_port, node.http_port = free_port(), free_port()
        node.options += ["--redis", f"127.0.0.1:{node.redis_port}",
                         "--http", f"127.0.0.1:{node.http_port}"]
    return cluster


def change(node, action, **parameters):
    """Makes a change of the policy, and returns its version."""
    with node.api() as api:
        result = api.retry(lambda: api.result("access_change", action=action, **parameters))
    return result["fields"]["version"]


def grant(node, principal, role, namespace, **parameters):
    return change(node, "grant", principal=principal, value=role, ns=namespace, **parameters)


def spread(nodes, version):
    wait_until(lambda: all(node.status().get("access_version", 0) >= version for node in nodes),
               f"all nodes have version {version} of the policy")


class Token:
    """A new token of that principal."""

    def __init__(self, node, principal):
        with node.api() as api:
            fields = api.retry(lambda: api.result("access_token", principal=principal))["fields"]
        self.principal, self.id, self.version = principal, fields["token_id"], fields["version"]
        self.secret = fields["token_file"].split()[0]
        self.path = os.path.join(node.cluster.folder, f"{self.id}.token")
        with open(self.path, "w", encoding="ascii") as file:
            file.write(fields["token_file"])


def as_user(node, uid, gid=None, timeout_s=10.0):
    """A connection to the node's socket, made by that user."""
    os.setegid(uid if gid is None else gid)
    os.seteuid(uid)
    try:
        return Api(node.socket_path, timeout_s)
    finally:
        os.seteuid(0)
        os.setegid(0)


def with_token(node, token, timeout_s=10.0):
    """A connection of root to the node's socket, which has logged in."""
    api = node.api(timeout_s)
    api.result("hello", **{"!token": token.secret})
    return api


def redis_with(node, token):
    wire = Wire(node.redis_port)
    check(wire.ask("AUTH", token.principal, token.secret) == "OK", "AUTH with a token")
    return wire


def basic(name, secret):
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{secret}".encode()).decode()}


def http_connection(node):
    return contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=30))


def http_get(node, path, headers=None):
    """(status code, body)"""
    with http_connection(node) as connection:
        connection.request("GET", path, headers=headers or {})
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def http_call(connection, token, method, parameters):
    """Calls /v1/METHOD, and returns the reply without reading its body."""
    headers = {"Authorization": f"Bearer {token.secret}", "Content-Type": "application/json"}
    if method == "watch":
        connection.request("GET", f"/v1/watch?ns={parameters['ns']}", headers=headers)
    else:
        connection.request("POST", f"/v1/{method}", json.dumps(parameters), headers)
    return connection.getresponse()


def denial(reply):
    """The detail of a DENIED, or None."""
    is_denied = reply.error and reply.error.code == "DENIED"
    return reply.error.names["detail"] if is_denied else None


def metric(node, name):
    with node.api() as api:
        return api.result("metrics")["fields"][name]


def logged(node, event):
    with open(node.log_path, encoding="utf-8") as log:
        return [line for line in log if re.search(rf"\bevent={event}\b", line)]
