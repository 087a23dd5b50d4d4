"""The command says what it has killed, and names the real cause of a loss or a refusal."""
import os
import pathlib
import re
import signal
import subprocess

import pytest

from harness import Cluster, check, wait_until
from held_commands import WAITS, Held, name_of, run
from node_reports import findings
from old_disks import remove
from rolling_restarts import await_redundant
from run_command import run_line
from waiting_claims import waiting


@pytest.mark.parametrize("verb", ["hold", "elect", "teardown"])
def case_background_job(verb):
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        code, out, err = run(cluster, node, "k", "--ttl", "6s", "--", "sh", "-c",
                             "nohup sleep 1000 >/dev/null 2>&1 & echo $!; false", verb=verb)
        check(code == 1 and not name_of(out.strip()), f"exit {code}, or the job lives on")
        check(len(err.splitlines()) == 2 and "were killed" in err, f"it said: {err}")

        # The script ends only once its job has left the group.
        script = "echo $(setsid sh -c 'echo $$; exec sleep 1000 >/dev/null' 2>/dev/null &)"
        code, out, err = run(cluster, node, "k", "--", "sh", "-c", script, verb=verb)
        check(name_of(int(out)), "the job with a session of its own was killed")
        os.kill(int(out), signal.SIGKILL)
        check(code == 0 and len(err.splitlines()) == 2 and "runs on without the lease" in err,
              f"with setsid: exit {code}: {err}")

        code, out, err = run(cluster, node, "k", "--", "setsid", "-w", "true", verb=verb)
        check(code == 0 and len(err.splitlines()) == 1, f"with no job left: exit {code}: {err}")


def case_inherited_child_is_no_job():
    with Cluster(1) as cluster:
        script = 'sleep 1000 >/dev/null 2>&1 & echo $!; exec "$0" hold --socket "$1" k -- true'
        done = subprocess.run(
            ["sh", "-c", script, cluster.program("tenure"), cluster.nodes[0].socket_path],
            capture_output=True, text=True, timeout=60, check=False)
        os.kill(int(done.stdout), signal.SIGKILL)
        check(done.returncode == 0 and len(done.stderr.splitlines()) == 1, f"{done}")


def case_watchdog_of_a_killed_hold():
    """The command has closed its standard error, whose reader must not wait for the watchdog."""
    with Cluster(1) as cluster, Held(cluster, cluster.nodes[0], "k", "--ttl", "10m", "--", "sh",
                                     "-c", "exec 2>&-; echo $$; read -r _") as held:
        command = int(held.line())
        held.process.kill()
        said = held.process.stderr.read()
        check(name_of(command), "standard error stayed open until the command had ended")
        check(said.count("the watchdog will stop the command") == 1, said)


def case_background_job_of_run():
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        node.stop()

        def run_script(script):
            return subprocess.run(run_line(node, ["sh", "-c", script]), capture_output=True,
                                  text=True, timeout=60, check=True)
        said = run_script("sleep 1000 &").stderr
        advice = re.findall("start it with `(setsid .*JOB.*)`", said)
        check(len(advice) == 1, said)
        done = run_script(advice[0].replace("JOB", "sleep 1000 >/dev/null 2>&1 & echo $!; :"))
        check(name_of(int(done.stdout)) and "setsid" not in done.stderr, f"as advised: {done}")
        os.kill(int(done.stdout), signal.SIGKILL)


@pytest.mark.silence
def case_dev_kills_a_stuck_node(tmp_path):
    with Cluster(1, ready=False) as cluster:
        command = [cluster.program("tenure"), "cluster", "dev", "--dir", tmp_path / "dev"]
        try:
            subprocess.run([*command, "1"], capture_output=True, check=True)
            pid_file, = pathlib.Path(tmp_path, "dev").glob("**/*pid")
            os.kill(int(pid_file.read_text()), signal.SIGSTOP)
        finally:
            done = subprocess.run([*command, "--stop"], capture_output=True, text=True, check=True)
        check(done.stdout == "stopped 1 node\n" and
              done.stderr.count("node 1 did not stop in time, so it is killed") == 1, f"{done}")


def case_dev_refuses_before_it_starts_a_node(tmp_path):
    """Node 1 is down, and node 2 runs without the port that is asked for."""
    with Cluster(1, ready=False) as cluster:
        command = [cluster.program("tenure"), "cluster", "dev", "--dir", tmp_path / "dev"]
        try:
            subprocess.run([*command, "2"], capture_output=True, check=True)
            first = int((tmp_path / "dev/1/pid").read_text())
            os.kill(first, signal.SIGKILL)
            wait_until(lambda: not name_of(first), "node 1 ends")
            done = subprocess.run([*command, "2", "--api"], capture_output=True, text=True)
            check(done.returncode == 3 and "use --stop first" in done.stderr, f"{done}")
        finally:
            done = subprocess.run([*command, "--stop"], capture_output=True, text=True, check=True)
        check(done.stdout == "stopped 1 node\n", f"the refused command has started a node: {done}")


@pytest.mark.silence
def case_dev_restarts_a_node_beside_a_paused_one(tmp_path):
    def pid_of(number):
        return int((tmp_path / f"dev/{number}/pid").read_text() or 0)

    with Cluster(1, ready=False) as cluster:
        command = [cluster.program("tenure"), "cluster", "dev", "--dir", tmp_path / "dev"]
        try:
            subprocess.run([*command, "2"], capture_output=True, check=True)
            killed, paused = pid_of(1), pid_of(2)
            os.kill(killed, signal.SIGKILL)
            wait_until(lambda: not name_of(killed), "node 1 ends")
            os.kill(paused, signal.SIGSTOP)
            with subprocess.Popen([*command, "2"], stdout=subprocess.DEVNULL) as again:
                try:
                    wait_until(lambda: pid_of(1) != killed, "node 1 is started again")
                finally:
                    os.kill(paused, signal.SIGCONT)
            check(again.returncode == 0, f"exit {again.returncode}")
        finally:
            subprocess.run([*command, "--stop"], capture_output=True, check=True)


def case_lost_lease_is_not_called_reestablished():
    """`elect` ends while it queues again, so its keeper's last token is that of the lost lease."""
    with Cluster(1) as cluster, cluster.nodes[0].api() as api:
        node = cluster.nodes[0]
        with Held(cluster, node, "k", *WAITS, verb="elect") as held:
            check(held.line().startswith("in "), "the command did not run")
            api.take("k", owner="peer", ttl_ms=600_000)
            wait_until(lambda: waiting(node) == 1, "it queues again")
            held.process.terminate()
            said = held.process.stderr.read()
        check("LOST" in said and "REESTABLISHED" not in said, said)


def case_doctor_tells_namesakes_apart():
    """Nodes with one host name and one port have the same default name."""
    with Cluster(3, ready=False) as cluster:
        for node in cluster.nodes:
            node.host, node.port = f"127.0.0.{node.number}", cluster.nodes[0].port
        cluster.start()
        leader = cluster.leader()
        await_redundant(leader)
        down = next(node for node in cluster.nodes if node is not leader)
        down.kill()

        def name_once_missed():
            status = leader.status()
            is_missed = status.get("addresses_voters_down") == down.address
            return is_missed and status["names_voters_down"]

        name = wait_until(name_once_missed, "the voter is missed")
        check(down.host not in name, f"programs read this field, and it has become {name}")
        advice = f"Start {name} (at {down.address}), or repair"
        wait_until(lambda: advice in str(findings(cluster, leader)), "doctor gives the address")


@pytest.mark.silence
def case_removed_leader_says_so():
    """A call is under way when the node learns of its removal."""
    with Cluster(4) as cluster:
        old = cluster.leader()
        await_redundant(old)
        remove(cluster, old)
        others = cluster.up()
        for node in others:
            node.pause()
        old.start()
        wait_until(old.status, "the old node answers")
        with old.api(60) as api:
            api.send("take", key="k", owner="a", ttl_ms=1000, deadline_ms=60_000)
            wait_until(old.status, "it has read the call")
            for node in others:
                node.resume()
            error = str(api.receive()[1].error)
        check("has removed this node" in error, error)
        old.process.wait(60)
        old.process = None
