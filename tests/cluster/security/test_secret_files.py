"""A running node follows the files of its bootstrap secret and its passwords."""
import base64
import contextlib
import http.client
import os
import pathlib
import socket

from forming import configure, empty, log_of, make_secret, voters, wait_formed
from harness import Cluster, check, wait_until


def case_bootstrap_secret_changes():
    """Members admit the new secret and refuse the old one. A waiting node follows its file too."""
    with voters() as cluster:
        for node in cluster.nodes:
            node.start()
        cluster_id = wait_formed(cluster.nodes)
        *members, replaced = cluster.nodes
        shared, late = (pathlib.Path(cluster.folder, name) for name in ("secret", "late"))
        late.write_text(shared.read_text())
        os.replace(make_secret(cluster, "new"), shared)
        wait_until(lambda: all("secret_renewed" in log_of(node) for node in members),
                   "the members read the new secret")
        empty(replaced)
        configure(replaced, cluster.nodes, str(late))
        replaced.start()
        wait_until(lambda: "another bootstrap secret" in log_of(replaced), "the old one is refused")
        late.write_text(shared.read_text())
        check(wait_formed(cluster.nodes) == cluster_id, "a new cluster has formed")


def ports_that_accept(node, password):
    status = node.status()
    login = base64.b64encode(f"me:{password}".encode()).decode()
    web = http.client.HTTPConnection(status["http_address"], timeout=30)
    with contextlib.closing(web), \
            socket.create_connection(status["redis_address"].split(":"), 30) as redis:
        web.request("GET", "/", headers={"Authorization": f"Basic {login}"})
        redis.sendall(f"*2\r\n$4\r\nAUTH\r\n${len(password)}\r\n{password}\r\n".encode())
        return (web.getresponse().status == 200) + redis.recv(200).startswith(b"+OK")


def case_passwords_change():
    """Both ports take a new password, and keep the last one while the file is unusable."""
    with Cluster(1) as cluster:
        [node] = cluster.nodes
        path = pathlib.Path(cluster.folder, "password")
        path.write_text("first\n")
        check(node.stop() == 0, "it stops")
        node.options = ["--http=127.0.0.1:0", f"--http-password-file={path}",
                        "--redis=127.0.0.1:0", f"--redis-password-file={path}"]
        node.start()
        cluster.wait_ready()
        for spoil, why in ((lambda: path.write_text(""), "the file is empty"),
                           (lambda: path.write_text("x" * 5000), "File too large"),
                           (path.unlink, "No such file"),
                           (lambda: os.mkfifo(path), "Invalid argument")):
            spoil()
            wait_until(lambda: log_of(node).count(why) == 2, f"each port reports: {why}")
            check(ports_that_accept(node, "first") == 2, f"the password is lost: {why}")
        path.unlink()
        path.write_text("other\n")
        wait_until(lambda: log_of(node).count("secret_renewed") == 2, "both ports read it")
        check(ports_that_accept(node, "other") == 2, "the new password is refused")
        check(ports_that_accept(node, "first") == 0, "the old password still works")
        check(node.stop() == 0, "it stops")
