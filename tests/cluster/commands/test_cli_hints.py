"""What the command line adds at a terminal: hints at what was meant, and tables that fit."""
import contextlib
import os
import pty
import signal
import subprocess
import types

import pytest

from forming import empty
from harness import Cluster, check, wait_until
from held_commands import Queues, run
from node_reports import metric
from redis_port import Wire
from terminal import at_terminal, expect


@contextlib.contextmanager
def with_terminal(cluster, *words):
    """Starts `tenure` with a terminal for its errors. Yields the process, and a function that
    returns what it has shown by its end."""
    def shown():
        text = b""
        with contextlib.suppress(OSError):  # EIO, once the program has ended
            while part := os.read(ours, 65536):
                text += part
        return text.decode()

    ours, theirs = pty.openpty()
    with subprocess.Popen([cluster.program("tenure"), *words], cwd=cluster.folder, stderr=theirs,
                          stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                          env={**os.environ, "TENURE_SOCKET": cluster.nodes[0].socket_path}) as own:
        os.close(theirs)
        try:
            yield own, shown
        finally:
            own.kill()
            os.close(ours)


@pytest.mark.quick
@pytest.mark.slow
def case_cli_hints():
    """A likely mistake gets a hint at a terminal only, and the exit code stays."""
    with Cluster(1) as cluster:
        socket = {**os.environ, "TENURE_SOCKET": cluster.nodes[0].socket_path,
                  "TENURE_OWNER": "me"}
        for words, code, hint in (
                (["claim", "a", "30s", "--owner", "me"], 0, "`--ttl 30s`"),
                (["claim", "b", "90", "--owner", "me"], 0, "`--ttl 90s`"),
                (["hold", "k", "1m", "--", "true"], 122, "`--ttl 1m`"),
                (["hold", "k", "ls", "-l"], 122, "`tenure hold k -- ls ...`"),
                (["elect", "k", "ls"], 122, "`tenure elect k -- ls ...`"),
                (["hold", "-n", "3", "k", "--", "true"], 122, "--limit N"),
                (["list", "-n", "jobs"], 2, "--namespace?"),
                (["lease", "grant", "30"], 2, "`tenure claim KEY --ttl 30s"),
                (["cluster", "dev", "--stop"], 2, "the --dir")):
            with with_terminal(cluster, *words) as (process, shown):
                text = shown()
                check(hint in text and process.wait() == code, f"{words}: {process.wait()} {text}")
            piped = subprocess.run([cluster.program("tenure"), *words], cwd=cluster.folder,
                                   env=socket, capture_output=True, text=True, check=False)
            check(piped.returncode == code and hint not in piped.stderr, piped)
        for words in (["claim", "c", "1s", "--ttl", "1s"], ["claim", "--", "d", "2s"],
                      ["claim", "1", "2"], ["owner", "a", "30s"], ["hold", "e", "--", "1s"]):
            with with_terminal(cluster, *words) as (_, shown):
                text = shown()
                check("--ttl" not in text, f"{words}: {text}")


def case_cli_interrupt():
    """Ctrl-C ends a wait without another word."""
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        cluster.cli(node, "claim", "k", "--ttl", "10m")
        for how in ([], ["--fair"]):
            with with_terminal(cluster, "hold", "k", *how, "--", "true") as (process, shown):
                wait_until(lambda: metric(node, "waiting") == 1, "it waits")
                process.send_signal(signal.SIGINT)
                text = shown()
                check(text.endswith("the key to become free; Ctrl-C gives up\r\n"), text)
            wait_until(lambda: metric(node, "waiting") == 0, "it has left")


@pytest.mark.quick
@pytest.mark.slow
def case_cli_shared_key():
    """`owner` points to `describe`, which has the holders' metadata. All fit 80 columns uncut."""
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        queues = Queues(cluster, cluster.nodes[0], stack)
        queues.enter("s", "--limit", "1", "--meta", "10.0.0.7:80")
        queues.queue("s", "--limit", "1")
        holder = queues.describe("s")["holders"][0]

        def show(*words):
            return at_terminal(cluster, queues.node, *words)
        expect(show("owner", "s", "free"), 0, r"none\nThe key is shared. `tenure describe s`.*\n\Z")
        expect(queues.cli("owner", "s"), 0, r"\As none\n\Z")
        for words in (["describe", "s"], ["list"], ["owner", holder["key"]], ["list", "-A"]):
            text = show(*words)[1]
            names = {holder["key"], holder["owner"], "10.0.0.7:80", str(holder["token"])}
            check(names <= set(text.split()), text)
            check(all(len(line) <= 80 or len(line.split()) <= 2 for line in text.split("\n")), text)


def case_cli_missing_role():
    """The error has the command that helps, and a named hold needs no other rule."""
    with Cluster(1, with_api=True) as cluster:
        remote = types.SimpleNamespace(socket_path=cluster.url(
            token_file=cluster.token_file("workers", "lock", "jobs")))
        hold = ("k", "--namespace", "builds", "--", "true")
        ended = run(cluster, remote, *hold)
        expect(ended, 126, r"^  tenure access grant workers lock builds$")
        cluster.cli(cluster.nodes[0], *ended[2].splitlines()[-1].split()[1:])
        expect(run(cluster, remote, "--owner", "me", *hold), 0, "GRANTED")


def case_denial_that_root_cannot_help():
    """Only a refusal that depends on the user advises another user."""
    with Cluster(1, ["--redis=127.0.0.1:0"]) as cluster:
        node = cluster.nodes[0]
        with Wire(int(node.status()["redis_address"].split(":")[1])) as wire:
            wait_until(lambda: wire.ask("SET", "k", "v", "NX", "PX", "60000") == "OK", "a lock")
        code, _, err = cluster.cli(node, "take", "k", "--namespace", "redis:0", "--owner", "me")
        check(code != 0 and "belong to the Redis port" in err and "root" not in err, err)


def case_unknown_outcome_keeps_its_warning():
    """The node returns without its cluster during a wait. Advice on settings would mislead."""
    with Cluster(1, with_api=True) as cluster:
        node, url = cluster.nodes[0], cluster.url()
        cluster.cli(node, "take", "k", "--owner", "a", "--ttl", "60s")
        command = [cluster.program("tenure"), "claim", "k", "--wait", "4s", "--socket", url]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiter:
            wait_until(lambda: metric(node, "waiting") == 1, "the claim waits")
            empty(node)
            node.start()
            err = waiter.communicate(timeout=30)[1]
        check("UNKNOWN" in err and "may still have taken effect" in err and "init" not in err, err)
