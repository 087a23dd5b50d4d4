"""Certificates, authorities and join tokens: made, rotated and forged."""
import base64
import os
import struct
import subprocess

from credentials_file import crc32c, credentials_of
from harness import check

TOKEN_START = "tenure-join-1-"


def openssl(*arguments):
    return subprocess.run(["openssl", *arguments], capture_output=True, check=True).stdout


def rotate(cluster, node, command):
    code, out, err = cluster.cli(node, "cluster", command)
    check(code == 0, f"{command}: exit {code}: {out}{err}")


def signs(node):
    return "authority-key" in credentials_of(node)


def expect_refused(node, join, code, word):
    """It ends with that code, and its last words say why."""
    node.start(join=join)
    ended = node.process.wait(20.0)
    node.process = None
    check(ended == code and word in node.tail(3),
          f"exit {code} and {word!r} expected: exit {ended}: {node.tail(3)}")


def forged(token):
    """The same token with another secret, whole by its checksum."""
    start, text = token[:len(TOKEN_START)], token[len(TOKEN_START):]
    raw = bytearray(base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)))
    raw[48] ^= 1  # behind the cluster's id and the fingerprint
    raw[-4:] = struct.pack("<I", crc32c(raw[:-4]))
    return f"{start}{base64.urlsafe_b64encode(raw).decode().rstrip('=')}"


def make_certificate(cluster, name, *options):
    """(certificate, key) for localhost."""
    paths = [os.path.join(cluster.folder, f"{name}.{kind}") for kind in ("crt", "key")]
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt",
                    "ec_paramgen_curve:P-256", "-subj", f"/CN={name}", "-addext",
                    "subjectAltName=DNS:localhost", "-out", paths[0], "-keyout", paths[1],
                    *(options or ["-nodes"])], check=True, capture_output=True)
    return paths
