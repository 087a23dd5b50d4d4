"""No holder loses its lease while a node is shut out as docs/security.md says."""
import contextlib
import os
import pathlib
import sys
import time
import types

import pytest

from access_bed import Token, change, grant, spread
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, check, free_port, wait_until
from http_api import port_of
from http_examples import needs
from old_disks import is_trusted, remove, rotate
from proxy import Proxy
from rolling_restarts import await_redundant, with_role

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "holders"))
import clients  # noqa: E402
from holders_bed import HANG_S, tree_under_test  # noqa: E402
from holders_trial import TTL_S, Hold  # noqa: E402

GAP_S = 3  # from the end of the rotation until the new token file arrives
RENEWAL_S = TTL_S / 3
KINDS = ("lock", "fair", "semaphore", "election", "keeper")
# The driver passes the first token file as `ca`, which would pin the old root.
NODE_CLIENT = """
import * as client from "{source}/client/node/tenure.mjs";
export const {{ LeaseLost }} = client;
export class Tenure extends client.Tenure {{
  constructor({{ ca, ...options }}) {{ super(options); }}
}}
"""


class Place(contextlib.ExitStack):
    """Every client at one address, with a hold of each kind. It is the bed of clients.py."""

    client_prefix = ()

    def __init__(self, cluster, name):
        super().__init__()
        self.source, self.build = tree_under_test()
        self.name, self.folder = name, f"{cluster.folder}/{name}"
        self.clients, self.holds, self.relays = [], [], []
        os.mkdir(self.folder)

    def connect(self, address):
        self.clients += clients.libraries(self, address, is_quick=True)

    def connect_remotely(self, nodes, token_file):
        addresses = ",".join(f"127.0.0.1:{self.relay(node.api_port)}" for node in nodes)
        self.connect(f"tenure://{addresses}?token_file={token_file}")
        library = pathlib.Path(self.folder, "client.mjs")
        library.write_text(NODE_CLIENT.format(source=self.source), "utf-8")
        urls = [f"https://localhost:{self.relay(port_of(node))}" for node in nodes]
        command = ["node", f"{clients.HERE}/driver.mjs", library, token_file, *urls]
        process = clients.Process(self, "node", command, {})
        self.clients.append(clients.Driver("node", clients.KINDS[1:5], process))

    def relay(self, port):
        self.relays.append(Proxy(port, lambda _: self.name))
        self.callback(self.relays[-1].close)
        return self.relays[-1].port

    def cut_connections(self):
        for relay in self.relays:
            relay.cut_from([self.name])
        for relay in self.relays:
            relay.drop()
        for relay in self.relays:
            relay.heal()

    def hold(self, kind):
        for client in self.clients:
            if kind in client.kinds:
                key = f"{self.name}.{kind}.{client.name}"
                queue = types.SimpleNamespace(kind=kind, key=key, limit=2)
                self.holds.append(Hold(client, queue, "holds", HANG_S * 1000))
                self.holds[-1].start()

    def doubted(self):
        """The holds that their clients do not believe in, or have reported as lost."""
        believed = [hold for client in self.clients for hold in client.believed()]
        return [hold for hold in self.holds if hold.loss or hold not in believed]


def take_holds(places):
    """A client's holds begin at different times, so that some renewal is due early in the gap."""
    for place in places:
        place.doubted()  # returns when the drivers have started
    for kind in KINDS:
        for place in places:
            place.hold(kind)
        time.sleep(RENEWAL_S / len(KINDS))
    wait_until(lambda: not any(place.doubted() for place in places), "all hold", HANG_S, 0.2)


def seconds_left(node):
    """Of each lease, by its fencing token."""
    with node.api() as api:
        leases = api.retry(lambda: api.result("list"))["leases"]
    return {lease["token"]: lease["ms_left"] / 1000 for lease in leases}


def not_shut_out(remote, node):
    """The clients that have missed no renewal, or have got one through with the old file, and the
    seconds that their leases have left."""
    left_s, found = seconds_left(node), {}
    for client in remote.clients:
        own_s = [left_s.get(hold.token, 0) for hold in remote.holds if hold.client is client]
        if min(own_s) >= TTL_S - RENEWAL_S or max(own_s) >= TTL_S - GAP_S / 2:
            found[client.name] = own_s
    return found


def check_shut_out(remote, node):
    """Node.js renews all its leases at once. If it did so just before the gap, no renewal falls
    into the gap, so the gap must last a little longer."""
    if not_shut_out(remote, node):
        time.sleep(RENEWAL_S - GAP_S + 0.3)
        found = not_shut_out(remote, node)
        check(not found, f"not shut out, with these seconds left: {found}")


def run(cluster, node, *words):
    code, reply = cluster.cli_json(node, *words)
    check(code == 0, f"tenure {' '.join(words)}: exit {code}: {reply}")
    return reply


@pytest.mark.own_core
@pytest.mark.timeout(300)
@pytest.mark.parametrize("connections", ["cut", "kept"])
def case_holders_outlast_a_new_root(connections):
    """A connection that is cut cannot be replaced until the new file arrives. One that is kept has
    logged in with the old token, which is then revoked under it."""
    needs("node")
    cluster = Cluster(4, with_api=True)
    for node in cluster.nodes:
        node.options += ["--http", f"127.0.0.1:{free_port()}"]
    with cluster, Place(cluster, "voter") as at_voter, Place(cluster, "sidecar") as at_sidecar, \
            Place(cluster, "remote") as remote:
        await_redundant(cluster.leader())
        servers, places = list(cluster.nodes), (at_voter, at_sidecar, remote)
        dead, voter = [node for node in with_role(cluster, "voter")
                       if node is not cluster.leader()]
        sidecar = Sidecar(cluster, invite(cluster, voter))
        sidecar.api_port = None
        sidecar.join()
        old_invitations = run(cluster, voter, "cluster", "invites")["invites"]
        check(old_invitations, "the sidecar's join token is not listed")
        grant(voter, "workers", "lock", "default")
        old = Token(voter, "workers")
        spread(servers, old.version)
        at_voter.connect(voter.socket_path)
        at_sidecar.connect(sidecar.socket_path)
        remote.connect_remotely(servers, old.path)
        take_holds(places)

        remove(cluster, dead)
        time.sleep(RENEWAL_S)  # The dead node's clients move to another.
        run(cluster, voter, "cluster", "rotate-keys")
        rotate(cluster, voter, "--new-root")
        arrival_s = time.monotonic() + GAP_S
        if connections == "cut":
            remote.cut_connections()
        check(not is_trusted(voter, old.path), "the root is still the old one")
        new = Token(voter, "workers")
        pathlib.Path(sidecar.folder, "token").write_text(invite(cluster, voter), "ascii")
        time.sleep(max(arrival_s - time.monotonic(), 0))
        if connections == "cut":
            check_shut_out(remote, voter)
        os.replace(new.path, old.path)
        gap = f"a gap of {GAP_S + time.monotonic() - arrival_s:.1f} s"
        change(voter, "revoke_token", value=old.id)
        for invitation in old_invitations:
            run(cluster, voter, "cluster", "revoke", invitation["invite_id"])

        holds = [hold for place in places for hold in place.holds]
        least_s, end_s = TTL_S, time.monotonic() + TTL_S + 1
        while time.monotonic() < end_s:
            left_s = seconds_left(voter)
            least_s = min(least_s, *(left_s.get(hold.token, 0) for hold in holds))
            time.sleep(0.1)
        lost = {hold for place in places for hold in place.doubted()}
        lost.update(hold for hold in holds if hold.token not in left_s)
        check(not lost, f"lost in {gap}: {sorted((hold.key, hold.loss) for hold in lost)}")
    names = ", ".join(client.name for client in remote.clients)
    return f"{len(holds)} leases of {names} kept in {gap}, with at least {least_s:.1f} s left"
