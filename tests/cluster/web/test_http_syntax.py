"""The HTTP port answers every request, by RFC 9112 and within its stated limits."""
import contextlib
import os
import re
import socket
import subprocess

import pytest

from harness import Cluster, check
from http_api import HttpApi
from http_pages import HTTP, address_of

HEAD_LEN_MAX = 16384
FIELDS_MAX = 200
HOST = "Host: localhost\r\n"
REQUESTS = [
    (f"GET http://localhost:1/readyz?write HTTP/1.1\r\n{HOST}", 200),
    ("GET HTTP://localhost HTTP/1.1\r\nHost: other.example\r\n", 200),
    (f"GET http://other.example/ HTTP/1.1\r\n{HOST}", 403),
    (f"GET http://me@localhost/ HTTP/1.1\r\n{HOST}", 400),
    (f"GET http:///livez HTTP/1.1\r\n{HOST}", 400),
    (f"\r\nGET / HTTP/1.1\r\n{HOST}", 200),
    ("GET / HTTP/1.1\r\nhost:\tlocalhost \t\r\n", 200),
    ("GET / HTTP/1.1\r\n", 400),
    ("GET /livez HTTP/1.0\r\n", 200),
    (f"GET /livez HTTP/1.1\r\n{HOST}{HOST}", 400),
    ("GET /livez HTTP/1.1\r\nHost: a b\r\n", 400),
    (f"GET /livez HTTP/1.1\r\n{HOST}Accept : */*\r\n", 400),
    (f"GET /livez HTTP/1.1\r\n{HOST}no colon\r\n", 400),
    (f"GET /livez HTTP/1.1\r\n{HOST}Accept: a\rb\r\n", 400),
    (f"GET /livez HTTP/1.1\r\n{HOST}Content-Length: 00\r\n", 200),
    (f"GET /livez HTTP/1.1\r\n{HOST}Content-Length: 0\r\nContent-Length: 5\r\n", 400),
    (f"GET /livez HTTP/1.1\r\n{HOST}Content-Length: -1\r\n", 400),
    (f"GET /livez HTTP/2.0\r\n{HOST}", 505),
    (f"OPTIONS * HTTP/1.1\r\n{HOST}", 405),
]


def codes_of(address, text):
    """Sends the text and closes that direction. Returns the status of each reply."""
    received = b""
    with socket.create_connection(address, 30) as connection:
        with contextlib.suppress(OSError):  # a refusal may come before the end
            connection.sendall(text.encode())
            connection.shutdown(socket.SHUT_WR)
        with contextlib.suppress(ConnectionResetError):
            while part := connection.recv(65536):
                received += part
    codes = [int(code) for code in re.findall(rb"^HTTP/1\.1 (\d+) ", received, re.MULTILINE)]
    # libmicrohttpd 0.9.75 repeats the head of its own refusals before it closes the connection.
    return codes[:1] if codes and codes[0] >= 400 else codes


def padded(header, length, lines=""):
    start = f"GET /livez HTTP/1.1\r\n{HOST}{lines}{header}: a="
    return start + "x" * (length - len(start) - 4) + "\r\n\r\n"


@pytest.mark.quick
@pytest.mark.slow
def case_http_syntax():
    with Cluster(1, options=HTTP) as cluster:
        address = address_of(cluster.nodes[0])
        wrong = [(head, codes) for head, code in REQUESTS
                 if (codes := codes_of(address, f"{head}\r\n")) != [code]]
        # A newer libmicrohttpd refuses an unknown coding itself, with 501.
        codes = codes_of(address, f"GET /livez HTTP/1.1\r\n{HOST}Transfer-Encoding: gzip\r\n\r\n")
        check(codes in ([400], [501]), f"with an unknown coding: {codes}")
        # Some health checks send no Host. From 1.0.2 on, libmicrohttpd refuses that itself.
        is_later = not os.environ.get("TENURE_STATIC") and subprocess.call(
            ["pkgconf", "--max-version=1.0.1", "libmicrohttpd"]) != 0
        codes = codes_of(address, 2 * "GET /livez HTTP/1.1\r\n\r\n")
        check(codes == ([400] if is_later else [200, 200]), f"without Host: {codes}")
        for header in ("Cookie", "Other"):
            for length in (8200, HEAD_LEN_MAX, HEAD_LEN_MAX + 1, *range(16000, 32000, 53)):
                codes = codes_of(address, padded(header, length))
                if codes != [200 if length <= HEAD_LEN_MAX else 431]:
                    wrong.append((header, length, codes))
        for count in (FIELDS_MAX, FIELDS_MAX + 1, *range(4, 2 * FIELDS_MAX, 3)):
            codes = codes_of(address, padded("Cookie", HEAD_LEN_MAX, "a: b\r\n" * (count - 3)))
            if codes != [200 if count <= FIELDS_MAX else 431]:
                wrong.append((count, "fields", codes))
        check(not wrong, f"{len(wrong)} wrong answers: {wrong[:30]}")
        codes = codes_of(address, 3 * padded("Cookie", HEAD_LEN_MAX))
        check(codes == [200] * 3, f"three pipelined requests of the largest size: {codes}")


@pytest.mark.quick
def case_http_without_headers() -> None:
    """A request line alone, which fills the connection's memory in any way, stops no node."""
    lines = [*(f"GET /livez{'x' * length}?a" for length in range(15_000, 70_000, 701)),
             *(f"GET{'X' * length} /livez?a" for length in range(15_000, 70_000, 701)),
             *(f"GET /livez?{'a&' * count}a" for count in range(FIELDS_MAX, 1400, 9))]
    with Cluster(1, options=HTTP) as cluster:
        address = address_of(cluster.nodes[0])
        for line in lines:
            codes = codes_of(address, f"{line} HTTP/1.0\r\n\r\nmore")
            check(all(code >= 400 for code in codes), f"{len(line)} bytes of {line[:20]}: {codes}")
            check(cluster.nodes[0].process.poll() is None, f"{len(line)} bytes of {line[:20]}")
        codes = codes_of(address, f"GET /livez?{'a&' * (FIELDS_MAX - 1)}a HTTP/1.0\r\n\r\n")
        check(codes == [200], f"the most arguments that are allowed: {codes}")


@pytest.mark.quick
def case_http_query() -> None:
    """Each release of libmicrohttpd gives the node the same key."""
    with Cluster(1, options=HTTP) as cluster, cluster.nodes[0].api() as local:
        with HttpApi(cluster.nodes[0], cluster.token_file(), tls=False) as api:
            for text, key in (("a+b%2Bc", "a b+c"), ("50%", "50%"), ("%zz%41", "%zzA"),
                              ("a=b?c%26", "a=b?c&"), ("%C3%BC", "ü"), ("%%41%4%41", "%A%4A")):
                token = local.take(key, owner="a", ttl_ms=60_000)["token"]
                reply = api.ask("GET", f"owner?k%65y={text}&")
                check(f'"token":"{token}"'.encode() in reply.body,
                      f"{text} is not read as {key}: {reply.body}")
