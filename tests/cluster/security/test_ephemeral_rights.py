"""What the cluster refuses an ephemeral node, whatever that says of itself.

The node is played here, from the layouts in node/net/peer_frame.c. It asks to join as an ordinary
node does. The same frames from a node with an ordinary token show that they are well formed.
"""
import base64
import os
import shutil
import ssl
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import msgpack

import peer
from certificates import openssl
from ephemeral_nodes import PREFIX, Sidecar, invite, seats
from harness import Cluster, Skip, check, wait_until

JOIN, REPLICA, FORWARD, QUERY, LEADER, GOSSIP = 5, 16, 17, 21, 23, 28
TRUST_ASK, ORDER, ROLE = 29, 31, 33
OK, NOT_LEADER, BUSY, DENIED = 0, 2, 11, 18
TRANSFER, REMOVE, REPLACE = 1, 2, 3
HASH = bytes(range(32))
ADMINISTRATIVE = {  # kind, then origin, sequence and confirmed, then the fields
    "purge": [8, 1, 1, 0, b"default"],
    "configure": [12, 1, 1, 0, [1000] + [None] * 10],
    "invite": [15, 1, 1, 0, HASH, 1, 2, 1],
    "admit": [16, 1, 1, 0, HASH, 1, 7],
    "revoke": [17, 1, 1, 0, HASH[:8], 1],
    "loss": [18, 1, 1, 0, 1],
}


class Guest:
    """Joins with a token, and then speaks to one node at a time."""

    def __init__(self, cluster, leader, token):
        self.path = os.path.join(cluster.folder, "guest.pem")
        self.request = openssl("req", "-new", "-newkey", "ec", "-pkeyopt", "group:P-256", "-nodes",
                               "-subj", "/CN=Tenure node", "-keyout", self.path)
        self.context = peer.tls_context()
        self.number = 0
        secret = base64.urlsafe_b64decode(token.split("-", 3)[3] + "==")[48:64]
        self.link = self.context.wrap_socket(peer.connect(leader))
        reply = self.ask(JOIN, struct.pack("<H", 1) + secret + self.request)
        check(reply[:2] == b"\0\0", f"it is let in: {reply!r}")
        reply = reply[11 + reply[10]:]
        self.cluster_id, self.generation, self.random, length = struct.unpack("<16sQQH", reply[:34])
        self.trust = reply[34 + length:]
        self.node_id = self.use(reply[34:34 + length])

    def use(self, certificate):
        """Returns the id that the certificate names."""
        with open(self.path, "ab") as file:
            file.write(certificate)
        self.context.load_cert_chain(self.path)
        return id_in(certificate)

    def greet(self, node, generation=None):
        self.link.close()
        self.link = self.context.wrap_socket(peer.connect(node))
        self.link.sendall(peer.hello(self.cluster_id, self.node_id, generation or self.generation,
                                     self.random))
        check(peer.next_frame(self.link)[0] == peer.WELCOME, "WELCOME")
        if generation is None:
            term = node.status()["term"]
            wait_until(lambda: self.query(term, "count") != BUSY, "the leader serves a newcomer")

    def tell(self, kind, payload):
        self.link.sendall(peer.frame(kind, payload))

    def ask(self, kind, payload, ticket=b""):
        """Each reply has the type behind that of its request. A notice has another ticket."""
        self.tell(kind, payload)
        while ((frame := peer.next_frame(self.link))[0] != kind + 1
               or not frame[1].startswith(ticket)):
            if frame[0] == QUERY:  # the leader's probe, which a real node refuses too
                self.tell(QUERY + 1, frame[1][:8] + struct.pack("<H", NOT_LEADER))
        return frame[1]

    def admit(self, trust_version=0):
        """Takes a seat, and says that it would like to vote and knows every format."""
        about = [peer.ADDRESS, b"guest", b"9", b"", 0, 1, 9]
        self.tell(GOSSIP, struct.pack("<BQQQ", 0, 0, 0, trust_version) +
                  msgpack.packb([1, self.node_id, 5, self.node_id, 0, about]))
        payload = struct.pack("<QB", self.node_id, len(peer.ADDRESS)) + peer.ADDRESS
        wait_until(lambda: self.ask(peer.ADMIT, payload)[0] == OK, "a seat")

    def forward(self, term, command):
        self.number += 1
        head = struct.pack("<QQIQI", self.number, self.number, 1, term, 5000)
        return self.ask(FORWARD, head + msgpack.packb(command))[12]

    def query(self, term, method):
        head = struct.pack("<QQI", 1, term, 5000)
        return self.ask(QUERY, head + msgpack.packb([0, 1, method, {}]), head[:8])[8]

    def order(self, kind, node_id):
        """A dry run."""
        return self.ask(ORDER, struct.pack("<QBBQQ", 1, kind, 2, node_id, 0))[8]

    def renew(self, version, wishes):
        """Asks for a certificate and the CA's key; returns the former, and the rest."""
        reply = self.ask(TRUST_ASK, struct.pack("<QBB", version, 0, wishes) + self.request)
        length = struct.unpack("<H", reply[:2])[0]
        return reply[2:2 + length], reply[2 + length:]


def id_in(certificate):
    der = ssl.PEM_cert_to_DER_cert(certificate.decode())
    at = der.index(b"tenure://") + len("tenure://") + 33
    return int(der[at:at + 16], 16)


def answers(guest, leader):
    """The leader's status for each request that only an administrator may make."""
    status = leader.status()
    said = {name: guest.forward(status["term"], command)
            for name, command in ADMINISTRATIVE.items()}
    said["invites"] = guest.query(status["term"], "cluster_invites")
    for kind in TRANSFER, REMOVE, REPLACE:
        said[f"order {kind}"] = guest.order(kind, int(status["node_id"], 16))
    return said


def reaches_raft(guest, leader):
    """Whether the replica sees a message of the guest: it counts a malformed one."""
    def refused():
        with leader.api() as api:
            return api.result("metrics")["fields"]["tenure_raft_messages_refused_total"]
    before = refused()
    guest.tell(REPLICA, bytes(16))
    guest.query(1, "count")
    return refused() > before


@pytest.mark.quick
@pytest.mark.slow
def case_ephemeral_rights():
    """Voters are short, so that any other node would be given the log and the CA's key."""
    if not shutil.which("openssl"):
        raise Skip("there is no openssl command")
    with Cluster(1) as cluster:
        leader = cluster.nodes[0]
        token = invite(cluster, leader)
        sidecar = Sidecar(cluster, token)
        sidecar_id = sidecar.join()
        before = leader.status()
        guest = Guest(cluster, leader, token)
        check(f"{guest.node_id:016x}".startswith(PREFIX), "its certificate says what it is")
        guest.greet(leader)
        guest.admit()
        check(guest.forward(before["term"], [9, guest.node_id, 1]) == OK, "it may open an origin")
        check(guest.query(before["term"], "count") == OK, "and read")
        said = answers(guest, leader)
        check(set(said.values()) == {DENIED}, f"{said}")
        check(not reaches_raft(guest, leader), "Raft hears nothing of it")
        certificate, trust = guest.renew(before["trust_version"], wishes=3)
        check(id_in(certificate) == guest.node_id, "a renewal makes no other node of it")
        check(b"PRIVATE KEY" not in guest.trust + trust, "it gets no key of the CA")
        check(guest.query(before["term"], "count") == OK, "the leader has seen all of that")
        row = seats(leader)[f"{guest.node_id:016x}"]
        check((row["name"], row["role"]) == ("guest", "spare"), f"{row}")

        guest.greet(sidecar)
        guest.tell(LEADER, struct.pack("<QQB", 99, guest.node_id, 1))
        guest.tell(ROLE, struct.pack("<QB", 99, 0))
        guest.query(1, "count")
        status = sidecar.status()
        check((status["node_id"], status["leader_id"]) == (sidecar_id, before["node_id"]),
              f"it can't pass for the leader: {status}")
        guest.greet(leader, generation=9)  # from another node, that stops this one for good
        sidecar.serve("key")
        after = leader.status()
        check(all(after[name] == before[name] for name in ("trust_version", "term", "standbys")),
              f"nothing has changed: {after}")

        guest = Guest(cluster, leader, cluster.entrance(leader))
        guest.greet(leader)
        guest.admit()
        said = answers(guest, leader)
        check(DENIED not in said.values() and said["purge"] == OK, f"an ordinary node: {said}")
        check(reaches_raft(guest, leader), "Raft hears an ordinary node")
        guest.link.close()
    return f"{len(said)} administrative requests denied"


def case_ephemeral_silent():
    """One that keeps its link and confirms no step holds up a CA rotation once, and briefly."""
    if not shutil.which("openssl"):
        raise Skip("there is no openssl command")
    with Cluster(1) as cluster, ThreadPoolExecutor(1) as pool:
        leader = cluster.nodes[0]
        guest = Guest(cluster, leader, invite(cluster, leader))
        guest.greet(leader)
        guest.admit(leader.status()["trust_version"])
        term, start = leader.status()["term"], time.monotonic()
        rotation = pool.submit(cluster.cli, leader, "cluster", "rotate-authority")
        while not rotation.done():
            # A closed link raises. A leader that was held up may refuse a read and serve the next.
            wait_until(lambda: guest.query(term, "count") == OK, "it stays linked")
            time.sleep(0.05)
        code, _, err = rotation.result()
        check(code == 0, f"rotate-authority: exit {code}: {err}")
        check(time.monotonic() - start > 1.5, "it was waited for")
        check(f"{guest.node_id:016x}" in seats(leader), "it had its seat all along")
        guest.link.close()
    return f"the rotation took {time.monotonic() - start:.1f} s"
