"""A release that was given up before a recovery or a restore ends no later lease (P13).

Each control differs in one step: its release is sent after the loss, and is served."""
import contextlib
import os
import shutil
import socket
import subprocess
import time

import pytest

from api import ApiError
from ephemeral_nodes import Sidecar, invite
from harness import Cluster, Node, check, equal_digests, free_port, wait_until
from http_api import HTTP
from ordered_writes import connect, end_of, half_close
from redis_port import Wire, await_port, encode, redis_cluster

TTL_MS = 600_000
LOST_WRITES = 40
LOCK = {"key": "k", "owner": "alice"}
RELEASE = ("EVALSHA", "c3f8721cbb97f72bc19e972846bd7aaf91901658", 1)  # redis-py's, built in


def write_entries(node, count):
    with node.api() as api:
        for _ in range(count):
            api.retry(lambda: api.take("other", owner="other", ttl_ms=TTL_MS))


def claim(http):
    """Returns the index of Alice's grant."""
    def granted():
        reply = http.post("claim", **LOCK, ttl_ms=TTL_MS)
        return reply.status == 200 and reply.json
    reply = wait_until(granted, "Alice's claim is answered")
    check(reply["outcomes"][0]["outcome"] == "GRANTED", f"{reply}")
    return reply["index"]


def is_held(node):
    with node.api() as api:
        return api.retry(lambda: api.owner_of("k")) is not None


def recover(cluster, node, *options):
    code, found = cluster.cli_json(node, "cluster", "recover", "--data", node.data, "--yes-i-know",
                                   "--wait-for-holders=0s",
                                   "--force", *options)
    check(code == 0, f"recover: exit {code}: {found}")
    cluster.restart(node)


def restore(cluster, node, path):
    node.kill()
    shutil.rmtree(node.data)
    os.mkdir(node.data)
    code, found = cluster.cli_json(node, "snapshot", "restore", path, "--wait-for-holders=0s",
                                   "--data", node.data)
    check(code == 0, f"restore: exit {code}: {found}")
    cluster.restart(node)


def write_until_lost(cluster, node):
    """Returns the index of Alice's last reply, which is well beyond the state that will be left."""
    write_entries(node, LOST_WRITES)
    with contextlib.ExitStack() as stack:
        return claim(connect(stack, node, cluster.token_file()))


def expect_order(cluster, node, lost_index):
    """Alice claims again, the log goes further than the lost one did, and her release arrives."""
    with contextlib.ExitStack() as stack:
        http = connect(stack, node, cluster.token_file())
        index = claim(http)
        write_entries(node, 2 * LOST_WRITES)
        http.send_post("release", **LOCK, index=lost_index)
        ended = end_of(http)
        check(ended == "OVERTAKEN" and is_held(node), f"{lost_index} after {index}: {ended}")
        check(http.post("release", **LOCK, index=index).status == 200, "the control is refused")
        check(not is_held(node), "the control has ended nothing")


@pytest.mark.parametrize("recoveries", [1, 2])
def case_late_release_after_recovery(recoveries):
    """The survivor has missed entries. The second time it is a node that joined after the first."""
    with Cluster(3, options=HTTP) as cluster:
        for number in range(recoveries):
            cluster.token_file()
            cluster.digests()
            survivor = cluster.followers()[0]
            survivor.kill()
            lost_index = write_until_lost(cluster, cluster.leader())
            for node in cluster.up():
                node.kill()
            recover(cluster, survivor)
            if number == recoveries - 1:
                expect_order(cluster, survivor, lost_index)
            for node in cluster.nodes:
                if node is not survivor:
                    shutil.rmtree(node.data)
                    node.start(join=cluster.entrance(survivor))
            cluster.wait_ready()
            wait_until(lambda: cluster.count_voters() == 3, "three voters")
        joined = cluster.followers()[0]
        joined.kill()
        cluster.restart(joined)  # it checks its files, whose terms and indexes have jumped
        cluster.digests()


def case_late_release_after_a_lost_renewal():
    """Alice gives a release up and renews. The survivor knows her lease, but not that renewal."""
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        leader, survivor = cluster.leader(), cluster.followers()[0]
        token_file = cluster.token_file()
        http = connect(stack, leader, token_file)
        index = claim(http)
        cluster.digests()
        survivor.kill()
        wait_until(lambda: http.post("renew", **LOCK, ttl_ms=TTL_MS).status == 200, "her renewal")
        for node in cluster.up():
            node.kill()
        recover(cluster, survivor)
        check(is_held(survivor), "the survivor lacks her lease")
        http = connect(stack, survivor, token_file)
        error = http.post("release", **LOCK, index=index).json.get("error", {})
        check(error.get("status") == "OVERTAKEN" and is_held(survivor), f"the late one: {error}")
        control = http.post("release", **LOCK, index=error["index"])
        check(control.status == 200, f"the control is refused: {control.json}, after {error}")
        check(not is_held(survivor), "the control has ended nothing")


@pytest.mark.parametrize("restores", [1, 2])
def case_late_release_after_restore(restores):
    """The second time the same snapshot is restored, and the index is of the first new log."""
    with Cluster(1, options=HTTP) as cluster:
        node, path = cluster.nodes[0], os.path.join(cluster.folder, "snapshot")
        check(cluster.cli(node, "snapshot", "save", path)[0] == 0, "the snapshot is saved")
        for _ in range(restores):
            lost_index = write_until_lost(cluster, node)
            restore(cluster, node, path)
        expect_order(cluster, node, lost_index)


def start_sidecar(cluster):
    sidecar = Sidecar(cluster, invite(cluster, cluster.leader()))
    sidecar.redis_port = free_port()
    sidecar.options += ["--redis", f"127.0.0.1:{sidecar.redis_port}"]
    sidecar.join()
    equal_digests(cluster.nodes[:3])
    return sidecar


def freeze(node):
    def is_stopped():
        with open(f"/proc/{node.process.pid}/stat", encoding="ascii") as stat:
            return stat.read().rpartition(")")[2].split()[0] == "T"
    node.pause()
    wait_until(is_stopped, "the node has stopped")


def lose_voters(cluster, survivor, sidecar, *options):
    for node in cluster.up():
        if node is not sidecar:
            node.kill()
    recover(cluster, survivor, *options)


def await_following(sidecar):
    sidecar.resume()
    wait_until(lambda: sidecar.status()["generation"] == 2 and sidecar.is_ready(), "it follows")


@pytest.mark.silence
def case_late_take_at_a_sidecar():
    """Without `index`, a frozen sidecar orders the take by an index of the lost log."""
    with Cluster(3, options=HTTP) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        survivor = cluster.followers()[0]
        sidecar = start_sidecar(cluster)
        survivor.kill()
        write_entries(sidecar, LOST_WRITES)
        late = connect(stack, sidecar, token_file, tls=False)
        claim(late)
        freeze(sidecar)
        late.send_post("take", **LOCK, ttl_ms=TTL_MS, meta="late", timeout_ms=60_000)
        half_close(late)
        lose_voters(cluster, survivor, sidecar)
        claim(connect(stack, survivor, token_file))
        write_entries(survivor, 2 * LOST_WRITES)
        await_following(sidecar)
        ended = end_of(late)
        control = connect(stack, sidecar, token_file, tls=False)
        [lease] = control.get("owner", key="k").json["leases"]
        check(lease.get("meta") != "late", f"the late take has replaced the lease: {ended}")
        check(control.post("take", **LOCK, ttl_ms=TTL_MS).status == 200, "the control is refused")


@pytest.mark.silence
@pytest.mark.parametrize("above", [1, 2 ** 40], ids=["next", "control"])
def case_origin_of_a_lost_log(above):
    """A sidecar keeps an origin that the survivor has missed. Bob asks there for Alice's key.

    The tokens are ahead of the clock, and the floor is that far `above` the survivor's last."""
    with Cluster(3, options=HTTP, ready=False) as cluster:
        cluster.found("--token-floor", str(2 ** 52))
        for node in cluster.nodes[1:]:
            node.start(join=cluster.entrance(cluster.nodes[0]))
        cluster.wait_ready()
        wait_until(lambda: cluster.count_voters() == 3, "three voters")
        survivor = cluster.followers()[0]
        for node in cluster.nodes:
            write_entries(node, 1)  # so each has its origin
        token = invite(cluster, cluster.leader())
        cluster.digests()
        last_token = survivor.status()["token"]
        survivor.kill()
        with cluster.leader().api() as api:
            for key in ("lost-1", "lost-2"):  # the new counter passes two before its first origin
                api.take(key, owner="other", ttl_ms=TTL_MS)
        sidecar = Sidecar(cluster, token)
        sidecar.join()
        write_entries(sidecar, 1)
        freeze(sidecar)
        lose_voters(cluster, survivor, sidecar, "--token-floor", str(last_token + above))
        with survivor.api() as api:
            api.retry(lambda: api.take("first", owner="alice", ttl_ms=TTL_MS))
            alice = api.claim(**LOCK, ttl_ms=TTL_MS)
        check(alice["outcome"] == "GRANTED" and alice["token"] < 2 ** 53, f"Alice: {alice}")
        await_following(sidecar)
        with sidecar.api() as api:
            bob = api.retry(lambda: api.claim("k", owner="bob", ttl_ms=TTL_MS))
        check(bob["outcome"] == "HELD", f"Bob: {bob}, after Alice: {alice}")


@pytest.mark.silence
def case_late_redis_release_at_a_sidecar():
    """The survivor has missed an election, so the sidecar has a count of a term that it lacks."""
    with redis_cluster(3) as cluster:
        leader, (survivor, successor) = cluster.leader(), cluster.followers()
        sidecar = start_sidecar(cluster)
        await_port(survivor.redis_port)
        survivor.kill()
        code, _, said = cluster.cli(leader, "cluster", "transfer", successor.status()["node_id"])
        check(code == 0, f"transfer: {said}")
        await_port(sidecar.redis_port)
        with Wire(sidecar.redis_port, timeout_s=60) as late:
            for key in (*range(LOST_WRITES), "k"):
                check(late.ask("SET", key, "v", "NX", "PX", TTL_MS) == "OK", "a lock")
            time.sleep(1)  # a sidecar learns the leader's count twice a second
            late.ask("GET", "k")
            freeze(sidecar)
            late.socket.sendall(encode(*RELEASE, "k", "v"))
            late.socket.shutdown(socket.SHUT_WR)
            lose_voters(cluster, survivor, sidecar)
            await_port(survivor.redis_port)
            with Wire(survivor.redis_port) as again, Wire(sidecar.redis_port) as control:
                check(again.ask("SET", "k", "v", "NX", "PX", TTL_MS) == "OK", "Alice locks again")
                await_following(sidecar)
                ended = late.rest()
                check(again.ask("GET", "k") == b"v", f"the late release has unlocked: {ended}")
                await_port(sidecar.redis_port)
                check(control.ask(*RELEASE, "k", "v") == 1, "the control is refused")


def start_spare_with_certificate(cluster):
    """The cluster gives a spare no certificate for its network port. Returns it and its own."""
    certificate, key = f"{cluster.folder}/own.pem", f"{cluster.folder}/own.key"
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=own", "-addext",
                    "subjectAltName=DNS:localhost", "-keyout", key, "-out", certificate],
                   check=True, capture_output=True)
    spare = Node(cluster, len(cluster.nodes) + 1)
    spare.options += ["--no-vote", "--api-tls-cert", certificate, "--api-tls-key", key]
    spare.start(join=cluster.entrance(cluster.leader()))
    cluster.nodes.append(spare)
    cluster.wait_ready()
    wait_until(spare.is_member, "the spare is a member")
    equal_digests(cluster.nodes[:3])
    return spare, {"ca_file": certificate, "name": "localhost"}


def clock_ms_of(node):
    with node.api() as api:
        return api.retry(lambda: api.result("take", key="other", owner="other",
                                            ttl_ms=TTL_MS))["clock_ms"]


@pytest.mark.silence
@pytest.mark.skipif(not shutil.which("openssl"), reason="no openssl")
def case_late_release_on_a_lost_channel():
    """The channel is opened and closed in the lost log, and a frozen sidecar has its release."""
    with Cluster(3, with_api=True) as cluster, contextlib.ExitStack() as stack:
        token_file = cluster.token_file()
        leader, survivor = cluster.leader(), cluster.followers()[0]
        sidecar, trust = start_spare_with_certificate(cluster)
        survivor.kill()
        channel = {"!channel": 7, "channel_ms": clock_ms_of(sidecar)}
        late = stack.enter_context(sidecar.remote(token_file, timeout_s=60, **trust))
        late.result("claim", **LOCK, ttl_ms=TTL_MS, **channel)
        freeze(sidecar)
        late.send("release", **LOCK, **channel, timeout_ms=60_000)
        stack.enter_context(leader.remote(token_file)).result("close_channel", **channel)
        lose_voters(cluster, survivor, sidecar)
        wait_until(lambda: clock_ms_of(survivor) >= channel["channel_ms"], "the clock is back")
        channel = {"!channel": 8, "channel_ms": clock_ms_of(survivor)}
        with survivor.api() as api:
            check(api.claim(**LOCK, ttl_ms=TTL_MS, **channel)["outcome"] == "GRANTED", "again")
        await_following(sidecar)
        with contextlib.suppress(ApiError):
            late.receive()
        write_entries(sidecar, 1)
        check(is_held(survivor), "the late release has ended the lease")
        with sidecar.remote(token_file, **trust) as control:
            control.retry(lambda: control.result("release", **LOCK, **channel))
        check(not is_held(survivor), "the control has ended nothing")
