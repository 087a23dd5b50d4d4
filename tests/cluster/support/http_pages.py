"""The probes and the metrics page of the HTTP port."""
import contextlib
import http.client
import os

from harness import check, wait_until

HTTP = ["--http", "127.0.0.1:0"]
ALL_PORTS = [*HTTP, "--redis", "127.0.0.1:0"]
DEPLOY = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../..", "deploy")


def address_of(node):
    host, port = wait_until(node.status, f"node {node.number} answers")["http_address"].split(":")
    return host, int(port)


def get(address, path, headers=None):
    """(status code, body)"""
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=10)) as connection:
        connection.request("GET", path, headers=headers or {})
        reply = connection.getresponse()
        return reply.status, reply.read().decode()


def samples_of(page):
    lines = [line.rsplit(" ", 1) for line in page.splitlines() if not line.startswith("#")]
    return {name: float(value) for name, value in lines}


def scrape(node):
    return samples_of(get(address_of(node), "/metrics")[1])


def expect_page(node, path, code, words):
    reply = get(address_of(node), path)
    check(reply[0] == code and words in reply[1], f"{path}: {code} with {words!r}, not {reply}")
