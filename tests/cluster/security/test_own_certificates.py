"""A node warns before a certificate that the operator gave it expires."""
import os
import shutil

from access_bed import metric
from certificates import openssl
from clocks import give_clocks
from harness import Cluster, Skip, check, free_port, wait_until
from node_reports import findings

DAY_S = 86400
PORTS = {"api": "network", "http": "http", "redis": "redis"}  # the option, and the metrics' prefix


def make_certificate(path: str, days: int, *options: str) -> None:
    """Writes a self-signed certificate to PATH.pem, and its key to PATH.key."""
    if not shutil.which("openssl"):
        raise Skip("there is no openssl command")
    openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "group:P-256", "-nodes", "-days",
            str(days), "-subj", "/CN=operator", "-addext", "basicConstraints=critical,CA:TRUE",
            "-keyout", f"{path}.key", "-out", f"{path}.pem", *options)


def case_port_certificates_expire() -> None:
    with Cluster(1, ready=False) as cluster:
        node, clock = cluster.nodes[0], give_clocks(cluster)[0]
        paths = {port: os.path.join(cluster.folder, port) for port in PORTS}
        for port, path in paths.items():
            make_certificate(path, 22)
            node.options += [f"--{port}", f"127.0.0.1:{free_port()}", f"--{port}-tls-cert",
                             f"{path}.pem", f"--{port}-tls-key", f"{path}.key"]
        cluster.start()
        check("port_certificate" not in findings(cluster, node), "a finding 22 days before the end")

        clock.set(2 * DAY_S)
        what = findings(cluster, node)["port_certificate"]["what"]
        for port, prefix in PORTS.items():
            check(f"{port}_tls_cert expires in " in what, what)
            left_s = metric(node, f"tenure_{prefix}_certificate_left_seconds")
            check(19 * DAY_S < left_s <= 20 * DAY_S, f"{port}: {left_s} s")
        check(metric(node, "tenure_warning_port_certificate") == 1, "the warning's metric")

        # No client connects, and yet a new file counts. One that cannot be used does not.
        make_certificate(paths["api"], 90)
        make_certificate(paths["http"], 90)
        issuer = os.path.join(cluster.folder, "issuer")
        make_certificate(issuer, 1)
        with open(f"{paths['http']}.pem", "ab") as chain, open(f"{issuer}.pem", "rb") as file:
            chain.write(file.read())
        shutil.copy(f"{paths['api']}.pem", f"{paths['redis']}.pem")
        what = findings(cluster, node)["port_certificate"]["what"]
        check("api_tls_cert" not in what and "http_tls_cert has expired" in what and
              "redis_tls_cert expires in " in what, what)


def case_own_ca_for_servers_only() -> None:
    with Cluster(1, ready=False) as cluster:
        node, path = cluster.nodes[0], os.path.join(cluster.folder, "ca")
        make_certificate(path, 90, "-addext", "extendedKeyUsage=serverAuth")
        node.start()
        wait_until(node.status, "the node answers")
        code, _, err = cluster.cli(node, "cluster", "init", "--ca-cert", f"{path}.pem", "--ca-key",
                                   f"{path}.key")
        check(code == 2 and "serverAuth and clientAuth" in err and "ca_key" not in err,
              f"exit {code}: {err}")


def case_own_ca_expires() -> None:
    with Cluster(2, ready=False) as cluster:
        (first, second), clocks = cluster.nodes, give_clocks(cluster)
        path = os.path.join(cluster.folder, "ca")
        make_certificate(path, 1)
        cluster.found("--ca-cert", f"{path}.pem", "--ca-key", f"{path}.key")
        found = findings(cluster, first)
        check("certificate" not in found and "CA expires in " in found["ca_certificate"]["what"] and
              "rotate-authority" in found["ca_certificate"]["advice"], f"{found}")
        check(0 < metric(first, "tenure_ca_certificate_left_seconds") <= DAY_S, "the metric")

        for clock in clocks:
            clock.set(2 * DAY_S)
        for flags in ((), ("--ephemeral",)):
            code, out, err = cluster.cli(first, "cluster", "invite", "--deadline", "1s", *flags)
            check(code != 0 and not out and "rotate-authority" in err, f"{code}: {out}{err}")

        check(cluster.cli(first, "cluster", "rotate-authority")[0] == 0, "the advice works")
        wait_until(lambda: not {"ca_certificate", "certificate"} & set(findings(cluster, first)),
                   "the findings end")
        second.start(join=cluster.entrance(first))
        cluster.wait_ready()
