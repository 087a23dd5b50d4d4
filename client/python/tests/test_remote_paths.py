"""A real node behind names that change, a silent resolver and a slow link, and first connections
in a crowd, during a fork or at exit."""

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import Cluster
from keeper_bed import WAIT_S, wait_for
from tenure import Client, DeniedError, UnavailableError, aio
from tenure._internal.rpc.remote.borrowers import Borrowers
from tenure._internal.rpc.remote.dial import Dial
from tenure._internal.rpc.remote.nodes import Nodes
from tenure._internal.rpc.remote.pace import DialPermit, Pace
from tenure._internal.rpc.process import process_stamp
from tenure._internal.rpc.remote.remote import RemoteConnection
from tenure._internal.rpc.remote.tls import TlsStream
from test_aio import until


@pytest.fixture(scope="module")
def served():
    with Cluster(1, with_api=True) as cluster:
        cluster.token = cluster.token_file()
        yield cluster


def url_of(served, hosts):
    return f"tenure://{hosts}?token_file={served.token}"


class Link:
    """A port in front of the node. Each piece of the node's takes `delay_s`."""

    def __init__(self, node, delay_s=0):
        self._target, self._delay_s = ("127.0.0.1", node.api_port), delay_s
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.place = self._listener.getsockname()
        self.is_silent = False  # for new connections
        self.accepted = 0
        self.stalled = 0  # So many of the first connections pass nothing on.
        self._sockets = [self._listener]
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self):
        self.hang_up(first=0)

    def hang_up(self, first=1):
        """Ends the connections, and goes on listening."""
        for one in self._sockets[first:]:
            with contextlib.suppress(OSError), one:
                one.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                self._sockets.append(near := self._listener.accept()[0])
                self.accepted += 1
                if not self.is_silent:
                    self._sockets.append(far := socket.create_connection(self._target))
                    for ends in ((near, far, 0), (far, near, self._delay_s)):
                        arguments = (self.accepted, *ends)
                        threading.Thread(target=self._copy, args=arguments, daemon=True).start()

    def _copy(self, number, source, target, delay_s):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                time.sleep(delay_s)
                while number <= self.stalled and source.fileno() >= 0:
                    time.sleep(0.01)
                target.sendall(data)


@pytest.fixture
def link(served):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(
            contextlib.closing(Link(served.nodes[0], **options)))


class Resolver:
    """`places` has the addresses of each name."""

    def __init__(self):
        self.places, self.asked = {}, []
        self.answers = threading.Event()
        self.answers.set()

    def find(self, name, *_, **__):
        self.answers.wait()
        self.asked.append(name)
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", place)
                for place in self.places[name]]


@pytest.fixture
def resolver(monkeypatch):
    made, find = Resolver(), socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda name, *rest, **options: (
        find if name == "127.0.0.1" else made.find)(name, *rest, **options))
    yield made
    made.answers.set()


@pytest.fixture(params=["blocking", "aio"])
def connecting(request):
    """Makes a function that opens a new connection of one client."""
    async def connect(client):
        async with client:
            await client.hello()

    def make(url, deadline_ms=20_000):
        if request.param == "aio":
            client = aio.Client(url, deadline_ms=deadline_ms)
            return lambda: asyncio.run(connect(client))
        return Client(url, deadline_ms=deadline_ms, connections_idle_max=0).hello

    return make


def address_of(server):
    host, port = server.place
    return f"{host}:{port}"


def test_every_name_stays_usable_when_the_resolver_goes_silent(served, link, resolver, connecting):
    links = {name: link() for name in "abc"}
    resolver.places = {name: [one.place] for name, one in links.items()}
    connect = connecting(url_of(served, "a,b,c"))
    connect()
    wait_for(lambda: set(resolver.asked) == set("abc"), "all names are looked up")
    resolver.answers.clear()
    for name in "ab":
        links[name].close()
        connect()


@pytest.mark.slow
def test_a_name_is_looked_up_again_before_its_old_addresses_are_used_up(
        served, link, resolver, connecting):
    old = link()
    resolver.places = {"nodes": [old.place]}
    silent = [link() for _ in range(60)]  # The deadline has no time for half of them.
    resolver.places["nodes"] += [one.place for one in silent]
    connect = connecting(url_of(served, "nodes"), deadline_ms=15_000)
    connect()
    for one in (old, *silent):
        one.is_silent = True
    resolver.places["nodes"] = [link().place]
    connect()


def test_an_address_that_has_ended_a_connection_is_not_the_first_to_be_tried(served, link):
    links = [link(), link()]
    with Client(url_of(served, ",".join(address_of(one) for one in links))) as client:
        client.hello()
        pool = client._core._pool
        place = pool.remote.nodes.chosen.address.place
        first, other = sorted(links, key=lambda one: one.place != place)
        first.hang_up()
        assert pool.take(process_stamp()) is None
        assert pool.remote.nodes.hosts[0].port == other.place[1]


@pytest.mark.slow
def test_a_silent_connection_is_kept_while_no_other_is_answered(served, link):
    slow = link()
    client = Client(url_of(served, address_of(slow)), deadline_ms=20_000)
    with client, ThreadPoolExecutor() as pool:
        client.hello()
        slow.is_silent, slow.stalled = True, slow.accepted
        take = pool.submit(client.take, "kept", ttl_ms=1000)
        wait_for(lambda: slow.accepted > slow.stalled, "the client searches")
        slow.stalled = 0
        assert take.result().ok


@pytest.mark.slow
def test_a_silent_connection_is_left_for_a_new_one_to_the_same_node(served, link):
    dead = link()
    with Client(url_of(served, address_of(dead)), deadline_ms=20_000) as client:
        client.hello()
        dead.stalled = dead.accepted
        assert client.claim("moved", ttl_ms=1000).ok


@pytest.mark.slow
def test_the_connection_that_ends_a_silence_is_not_left_with_the_silent_ones(
        served, link, monkeypatch):
    dead, logins, meet = link(), [], Nodes.meet
    with Client(url_of(served, address_of(dead)), deadline_ms=20_000) as client:
        client.hello()
        monkeypatch.setattr(Nodes, "meet", lambda *own: logins.append(meet(*own)) or logins[-1])
        dead.stalled = dead.accepted
        assert client.owner("nobody's") is None
        assert logins and not any(node.is_left for node in logins)


@pytest.mark.slow
def test_a_silent_dial_does_not_hide_why_the_node_was_left(served, link, monkeypatch):
    def quarantine(connection, reply):
        reply.error, port.is_silent = UnavailableError("quarantined", status="QUARANTINED"), True
        note(connection, reply)

    port, note = link(), RemoteConnection.note
    with Client(url_of(served, address_of(port)), deadline_ms=20_000) as client:
        client.hello()
        monkeypatch.setattr(RemoteConnection, "note", quarantine)
        with pytest.raises(UnavailableError, match="no answer; .*, earlier: quarantined"):
            client.hello(deadline_ms=2000)


def test_a_call_that_is_too_late_to_dial_learns_why_the_node_was_left():
    nodes = Nodes([("127.0.0.1", 1), ("127.0.0.1", 2)])
    left = nodes.hosts[1]
    left.last_error = "quarantined"
    text = str(Pace(nodes).error())
    assert text.endswith(f"; {left}, earlier: quarantined") and text.count("earlier") == 1


@pytest.mark.slow
def test_a_silent_login_at_a_socket_does_not_hide_an_earlier_refusal(served, fake):
    def refuse_once(peer, number, *_):
        if peer.number == 0:
            peer.refuse(number, "UNAVAILABLE", "NO_LEADER")

    fake.on_request = refuse_once
    with pytest.raises(UnavailableError, match="no answer to hello; earlier: .*no_leader"):
        Client(url_of(served, fake.path), deadline_ms=2000).hello()


@pytest.mark.parametrize("fault", ["token", "root"])
def test_a_corrected_token_file_is_not_blamed(served, link, tmp_path, fault):
    port, file, right = link(), tmp_path / "token", Path(served.token).read_text()
    token = right.split()[0]
    file.write_text(right.replace(token, "tenure_" + 64 * "0") if fault == "token" else token)
    client = Client(f"tenure://{address_of(port)}?token_file={file}")
    with pytest.raises(DeniedError):
        client.hello()
    file.write_text(right)
    port.is_silent = True
    with pytest.raises(UnavailableError, match="no answer") as raised:
        client.hello(deadline_ms=200)
    assert "denied" not in str(raised.value).lower() and ", earlier:" not in str(raised.value)


def test_a_token_file_that_has_appeared_is_not_blamed_at_a_socket(served, fake, tmp_path):
    fake.on_request = lambda *_: True
    client = Client(f"tenure://{fake.path}?token_file={tmp_path}/token")
    with pytest.raises(ValueError, match="token_file"):
        client.hello()
    (tmp_path / "token").write_text(Path(served.token).read_text())
    with pytest.raises(UnavailableError, match="no answer to hello") as raised:
        client.hello(deadline_ms=200)
    assert "token" not in str(raised.value)


@pytest.mark.slow
def test_the_callers_of_a_client_share_one_search(served, link):
    silent = link()
    silent.is_silent = True
    client = Client(url_of(served, address_of(silent)))
    with ThreadPoolExecutor(9) as pool:
        first = pool.submit(client.hello, deadline_ms=1900)
        wait_for(lambda: silent.accepted, "the search begins")
        others = [pool.submit(client.hello, deadline_ms=100) for _ in range(8)]
    assert {type(call.exception()) for call in (first, *others)} == {UnavailableError}
    assert silent.accepted == 1


@pytest.mark.parametrize("kind", [Client, aio.Client], ids=["blocking", "aio"])
@pytest.mark.slow
def test_the_late_answer_to_a_probe_costs_no_connection(served, link, kind):
    async def call_twice():
        counts = []
        for _ in range(2):
            if asyncio.iscoroutine(reply := client.hello()):
                await reply
            counts.append(distant.accepted)
            await asyncio.sleep(1.2)
        if asyncio.iscoroutine(closing := client.close()):
            await closing
        return counts

    distant = link(delay_s=0.8)
    client = kind(url_of(served, address_of(distant)), deadline_ms=60_000)
    first, second = asyncio.run(call_twice())
    assert second == first


@pytest.mark.slow
def test_a_login_may_take_longer_than_a_node_may_be_silent(served, link):
    assert Client(url_of(served, address_of(link(delay_s=1.1))), deadline_ms=60_000).hello()


@pytest.mark.slow
def test_the_kernel_measures_the_way_to_a_proxy_and_replies_the_way_to_the_node(served, link):
    with Client(url_of(served, address_of(link(delay_s=0.3))), deadline_ms=60_000) as client:
        client.hello()
        distance = client._core._pool.remote.pace.distance
        assert 0 < distance._paths_ns[0] < 300 * 10**6 <= distance.round_trip_ns()


def test_a_client_connects_where_the_kernel_refuses_to_measure(served, monkeypatch):
    monkeypatch.setattr(socket, "TCP_INFO", 9999, raising=False)
    with Client(served.url(token_file=served.token), deadline_ms=60_000) as client:
        assert client.hello()


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_waits_for_a_step_of_a_handshake_in_another_thread(served, monkeypatch):
    make, inside, has_begun = TlsStream.__init__, threading.Lock(), threading.Event()

    def slowly(*arguments):
        with inside:  # It stands for a lock of OpenSSL.
            if not has_begun.is_set():
                has_begun.set()
                time.sleep(0.1)
            make(*arguments)

    monkeypatch.setattr(TlsStream, "__init__", slowly)
    client = Client(served.url(token_file=served.token), deadline_ms=60_000)
    thread = threading.Thread(target=client.hello)
    thread.start()
    assert has_begun.wait(WAIT_S)
    if (child := os.fork()) == 0:
        try:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(int(WAIT_S))
            os._exit(inside.locked() or not client.hello())
        finally:
            os._exit(2)
    thread.join()
    assert os.waitpid(child, 0)[1] == 0


AT_EXIT = """
import atexit, sys, threading, tenure

class Finalizer:
    def __del__(self):
        self.call()

def no_thread(_):
    raise RuntimeError("can't create new thread at interpreter shutdown")  # as Python 3.12 does

def call(client=tenure.Client(sys.argv[1], deadline_ms=20_000), write=sys.stdout.write,
         modules=sys.modules):
    known = set(modules)
    write(f"{client.release('free').kind.value} {'encodings.idna' in set(modules) - known}")

if sys.argv[2] == "finalizer":
    last = Finalizer()
    last.call = call
else:
    threading.Thread.start = no_thread
    atexit.register(call)
"""


@pytest.mark.parametrize("when", ["atexit", "finalizer"])
def test_the_first_connection_may_be_made_at_exit(served, environment, when):
    url = url_of(served, f"localhost:{served.nodes[0].api_port}")
    done = subprocess.run([sys.executable, "-c", AT_EXIT, url, when], env=environment, text=True,
                          capture_output=True, timeout=60)
    assert (done.stdout, done.stderr) == ("NOT_OWNER False", "")


def test_a_caller_that_is_held_up_until_its_deadline_still_sees_the_refusal(served, monkeypatch):
    start = Dial._start
    monkeypatch.setattr(Dial, "_start", lambda *given: time.sleep(0.5) or start(*given))
    with socket.socket() as closed, pytest.raises(UnavailableError, match="Connection refused"):
        closed.bind(("127.0.0.1", 0))
        Client(url_of(served, f"127.0.0.1:{closed.getsockname()[1]}"), deadline_ms=500).hello()


@pytest.fixture
def stuck(served, link):
    """A client of which many threads wait for connections that get no answer. New ones get one."""
    path = link()
    path.is_silent = True
    client = Client(url_of(served, address_of(path)), deadline_ms=60_000)
    with client, ThreadPoolExecutor(20) as pool:
        calls = [pool.submit(client.hello) for _ in range(20)]
        wait_for(lambda: path.accepted, "the search begins")
        path.is_silent = False
        yield client
        path.hang_up()
    assert all(call.result() for call in calls)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_does_not_wait_for_the_dials_of_its_parent(stuck):
    if (child := os.fork()) == 0:
        try:
            os._exit(not stuck.hello(deadline_ms=WAIT_S * 1000))
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_does_not_read_the_queues_of_its_parent(stuck, monkeypatch):
    """Without the GIL, a child can inherit a dict that one of the parent's threads has locked."""
    parent, hand_over = os.getpid(), Borrowers.hand_over

    def offer(borrowers, connection):
        if os.getpid() != parent and any(borrowers._queues.values()):
            os._exit(3)
        return hand_over(borrowers, connection)

    monkeypatch.setattr(Borrowers, "hand_over", offer)
    known = stuck._core._pool._borrowers
    wait_for(lambda: any(any(one._queues.values()) for one in known.values()), "callers queue")
    test_a_forked_child_does_not_wait_for_the_dials_of_its_parent(stuck)


def test_a_signal_handler_may_call_on_top_of_a_search(served, monkeypatch):
    def handle(*arguments):
        monkeypatch.undo()
        assert client.hello()
        return Dial._start(*arguments)

    with Client(served.url(token_file=served.token), deadline_ms=20_000) as client:
        monkeypatch.setattr(Dial, "_start", handle)
        assert client.hello()


@pytest.mark.slow
def test_interrupts_that_skip_all_cleanup_do_not_block_the_queue(served, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    kept = []  # as a debugger keeps tracebacks
    with Client(served.url(token_file=served.token), deadline_ms=20_000) as client:
        with monkeypatch.context() as patch:
            for owner, name in ((Dial, "_start"), (DialPermit, "end"), (Borrowers, "leave")):
                patch.setattr(owner, name, interrupt)
            patch.setattr("tenure._internal.rpc.remote.pace._STOPPED_NS", 0)
            for _ in range(4):
                kept.append(pytest.raises(KeyboardInterrupt, client.hello))
        assert client.hello()


def test_a_stopped_event_loop_holds_up_no_other(served, link, monkeypatch):
    async def begin():
        return [asyncio.create_task(client.queues()) for _ in range(20)]

    path = link()
    path.is_silent = True
    client = aio.Client(url_of(served, address_of(path)), deadline_ms=20_000)
    with contextlib.closing(asyncio.new_event_loop()) as stopped:
        with monkeypatch.context() as patch:  # On a busy machine it could seem to stop too early.
            patch.setattr("tenure._internal.rpc.remote.pace._STOPPED_NS", WAIT_S * 10**9)
            calls = stopped.run_until_complete(begin())
            stopped.run_until_complete(until(lambda: path.accepted))
        path.is_silent = False
        assert asyncio.run(client.hello()) and asyncio.run(client.hello())
        assert path.accepted == 2
        path.hang_up()
        stopped.run_until_complete(asyncio.gather(*calls))
        stopped.run_until_complete(client.close())


CROWD = """
import sys

if sys.argv[2] == "gevent":
    from gevent import monkey
    monkey.patch_all()

import threading, time, tenure

def call():
    try:
        client.owner("a", deadline_ms=500)
    except tenure.UnavailableError:
        failed.append(1)

client, dials, failed = tenure.Client(sys.argv[1], connections_idle_max=0), [], []
client.hello(deadline_ms=20_000)
print(flush=True)
input()
sys.addaudithook(lambda event, _: event == "socket.connect" and dials.append(time.monotonic()))
threads = [threading.Thread(target=call) for _ in range(100)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(len(failed), max(sum(0 <= other - one < 1 for other in dials) for one in dials))
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["threads", "gevent"])
def test_a_refusal_costs_a_crowd_few_dials(served, link, environment, kind):
    if kind == "gevent":
        pytest.importorskip("gevent")
    path = link()
    command = [sys.executable, "-c", CROWD, url_of(served, address_of(path)), kind]
    with subprocess.Popen(command, env=environment, text=True, stdin=subprocess.PIPE,
                          stdout=subprocess.PIPE) as program:
        program.stdout.readline()
        path.close()
        failed, dials = map(int, program.communicate("\n", 60)[0].split())
    assert failed == 100 and dials <= 100
