"""The files in deploy/prometheus and deploy/grafana, with promtool and a real Prometheus."""
import contextlib
import json
import os
import re
import subprocess
import time
import urllib.parse

import pytest

from clocks import give_clocks
from full_disks import full, switch_of, write_much
from harness import Cluster, Skip, check, free_port, wait_until
from http_pages import ALL_PORTS, DEPLOY, address_of, get, scrape

HERE = os.path.dirname(os.path.abspath(__file__))
SERVERS = os.path.join(HERE, "../../..", "build", "servers", "usr", "bin")


def server(name):
    path = os.path.join(SERVERS, name)
    if not os.path.exists(path):
        raise Skip(f"{name} is missing; `scripts/setup --all` unpacks it")
    return path


def shipped(path):
    with open(os.path.join(DEPLOY, path), encoding="utf-8") as file:
        return file.read()


def promtool(*arguments, text=None):
    done = subprocess.run([server("promtool"), *arguments], input=text, text=True,
                          capture_output=True, timeout=60, check=False)
    check(done.returncode == 0, f"promtool {' '.join(arguments)}: {done.stdout}{done.stderr}")


def case_promtool():
    """promtool accepts the metrics, the configuration and the rules, and each rule is tested."""
    promtool("check", "rules", os.path.join(DEPLOY, "prometheus", "alerts.yml"))
    promtool("check", "config", os.path.join(DEPLOY, "prometheus", "prometheus.yml"))
    promtool("test", "rules", os.path.join(HERE, "alerts_test.yml"))
    with open(os.path.join(HERE, "alerts_test.yml"), encoding="utf-8") as file:
        cases = file.read()
    for rule in re.findall(r"alert: (\w+)", shipped("prometheus/alerts.yml")):
        check(f"{rule} fires" in cases and f"{rule} is silent" in cases, f"{rule} lacks a case")
    with Cluster(1, options=ALL_PORTS) as cluster:
        promtool("check", "metrics", text=get(address_of(cluster.nodes[0]), "/metrics")[1])


@contextlib.contextmanager
def prometheus(cluster, is_hurried):
    """Runs the shipped files against these nodes; gives a function that evaluates a query."""
    targets = [f"127.0.0.1:{address_of(node)[1]}" for node in cluster.nodes]
    config, count = re.subn(r"targets: .*", f"targets: {json.dumps(targets)}",
                            shipped("prometheus/prometheus.yml"))
    check(count == 1, "the example has one list of targets")
    rules = shipped("prometheus/alerts.yml")
    if is_hurried:
        config, rules = config.replace("15s", "500ms"), re.sub(r"for: \w+", "for: 2s", rules)
    for name, text in ("prometheus.yml", config), ("alerts.yml", rules):
        with open(os.path.join(cluster.folder, name), "w", encoding="utf-8") as file:
            file.write(text)
    address = ("127.0.0.1", free_port())

    def query(expression):
        try:
            code, body = get(address, f"/api/v1/query?query={urllib.parse.quote(expression)}")
        except ConnectionRefusedError:
            return []
        check(code in (200, 503), f"{expression}: {body}")
        return json.loads(body)["data"]["result"] if code == 200 else []

    command = [server("prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=tsdb",
               f"--web.listen-address=127.0.0.1:{address[1]}", "--log.level=error"]
    with subprocess.Popen(command, cwd=cluster.folder) as process:
        try:
            yield query
        finally:
            process.kill()


def expect_panels_with_data(query):
    """Grafana's variables are filled in as Grafana would."""
    values = {"$job": "tenure", "$instance": ".+", "$__rate_interval": "1m", "$__range": "1h"}
    for panel in json.loads(shipped("grafana/tenure.json"))["panels"]:
        for target in panel["targets"]:
            expression = re.sub(r"\$\w+", lambda match: values[match[0]], target["expr"])
            wait_until(lambda e=expression: query(e), f"data for {panel['title']}", 60, 0.2)


@pytest.mark.rounds(1, long=2)
@pytest.mark.timeout(300)
def case_prometheus(rounds):
    """Prometheus scrapes three nodes, and an alert fires for the one that is killed.

    One round shortens the intervals and waiting times; more play the files as they are, once.
    """
    with Cluster(3, options=ALL_PORTS) as cluster, prometheus(cluster, rounds == 1) as query:
        with cluster.leader().api() as api:
            api.take("box", owner="a", ttl_ms=600000)
        wait_until(lambda: len(query("tenure_ready == 1")) == 3, "three nodes are scraped", 60, 0.2)
        expect_panels_with_data(query)
        alerts = [alert["metric"] for alert in query("ALERTS")
                  if "Slow" not in alert["metric"]["alertname"]]  # which the machine may be
        check(not alerts, f"alerts of a healthy cluster: {alerts}")
        victim = cluster.leader()
        instance = f"127.0.0.1:{address_of(victim)[1]}"
        victim.kill()
        killed_s = time.monotonic()
        firing = wait_until(lambda: query('ALERTS{alertstate="firing",alertname="TenureNodeDown"}'),
                            "TenureNodeDown fires", 120, 0.2)
        took_s = time.monotonic() - killed_s
        check([alert["metric"]["instance"] for alert in firing] == [instance], f"firing: {firing}")
        check(query('ALERTS{alertname="TenureDegraded"}'), "the others report the missing voter")
        return f"TenureNodeDown fired {took_s:.1f} s after the kill"


@pytest.mark.timeout(400)
def case_prometheus_full_disks():
    """A critical alert fires while all disks are full, and ends when there is room."""
    with Cluster(3, options=ALL_PORTS) as cluster:
        for node in cluster.nodes:
            check(node.stop() == 0, "the node stops")
            node.start(traps={"TRAP_FAULT": "enospc/room@1+", "TRAP_SWITCH": switch_of(node)})
            cluster.wait_ready()
        with prometheus(cluster, True) as query:
            alert = 'ALERTS{alertname="TenureWritesFail",alertstate="firing",severity="critical"}'
            with full(*cluster.nodes):
                wait_until(lambda: write_much(cluster.nodes[0]), "writes fail", 120)
                wait_until(lambda: query(alert), "TenureWritesFail fires", 120, 0.2)
            wait_until(lambda: not query(alert), "TenureWritesFail ends", 120, 0.2)


def case_expired_metric():
    """A spare cannot sign certificates, so its own expires while it is alone."""
    with Cluster(2, options=ALL_PORTS, ready=False) as cluster:
        clock = give_clocks(cluster)[1]
        voter, spare = cluster.nodes
        spare.options = ["--no-vote"]
        cluster.found()
        spare.start(join=cluster.entrance(voter))
        wait_until(spare.is_member, "the spare has joined")
        check(scrape(spare)["tenure_certificate_expired"] == 0, "a new certificate has expired")
        check(spare.stop() == 0 and voter.stop() == 0, "the nodes stop")
        clock.set(90 * 86400)
        spare.start()
        wait_until(lambda: scrape(spare)["tenure_certificate_expired"] == 1, "it has expired")
