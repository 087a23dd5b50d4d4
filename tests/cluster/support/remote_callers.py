"""The C client and the command line at the network port, and faults of their node."""
import contextlib
import os
import select
import subprocess

from harness import check

TTL_MS = 10_000
PATIENT_MS = 30_000


class Client:
    """A process of remote_client.c."""

    def __init__(self, cluster, url, folder=None, arguments=()):
        self.cluster = cluster
        self.process = subprocess.Popen([cluster.program("remote_client"), url, *arguments],
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                                        cwd=folder)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind:
            self.process.kill()
        self.process.communicate(timeout=30)
        check(kind or self.process.returncode == 0, f"exit code {self.process.returncode}")

    def send(self, *words):
        print(*words, file=self.process.stdin, flush=True)

    def answer(self):
        check(select.select([self.process.stdout], [], [], 60)[0], "the client hangs")
        return self.process.stdout.readline().strip()

    def ask(self, *words):
        self.send(*words)
        return self.answer()

    def expect(self, outcome, *words):
        answer = self.ask(*words)
        check(answer.startswith(outcome), f"{words}: {answer}")
        return answer

    def node(self):
        node_id = self.ask("node")
        return next(node for node in self.cluster.up() if node.status()["node_id"] == node_id)


def tenure(cluster, url, *arguments, **keywords):
    """Runs the command line, and returns its exit code and all that it printed."""
    done = subprocess.run([cluster.program("tenure"), *arguments], text=True, timeout=60,
                          env={**os.environ, "TENURE_SOCKET": url}, check=False,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **keywords)
    return done.returncode, done.stdout


@contextlib.contextmanager
def fault(cluster, node, kind):
    """Kills, stops, freezes or cuts off the node, and brings it back afterwards."""
    others = [other for other in cluster.nodes if other is not node]
    if kind == "cut":
        node.proxy.cut_from(other.number for other in others)
        for other in others:
            other.proxy.cut_from([node.number])
    else:
        {"kill": node.kill, "stop": node.stop, "freeze": node.pause}[kind]()
    yield others
    for each in cluster.nodes:
        each.proxy.heal()
    if kind == "freeze":
        node.resume()
    elif kind != "cut":
        node.start()
    cluster.wait_ready()
