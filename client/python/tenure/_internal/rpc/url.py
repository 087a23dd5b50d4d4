"""Parses ``tenure://`` URLs, as docs/protocol.md defines them. No I/O.

No error repeats the URL, since a mistaken one may contain a secret.
"""

from __future__ import annotations

import ipaddress
import os
import re
from dataclasses import dataclass
from urllib.parse import quote, unquote_to_bytes

from tenure._internal.protocol import rules
from tenure.errors import InvalidError

PORT_DEFAULT = 7422
TOKEN = re.compile(rb"tenure_[0-9A-Fa-f]{64}")

_NODES_MAX = 16

_SCHEME = re.compile(rb"\s*[A-Za-z][A-Za-z0-9+.-]*://")
_NODE = re.compile(rb"(?:([\w.-]{1,253})|\[([0-9A-Fa-f:.]+)\])(?::([1-9][0-9]{0,4}))?")
_BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2})")
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")


@dataclass(frozen=True)
class Url:
    """Either ``nodes`` (host and port) or ``socket_path`` is empty. The files have absolute paths.
    """

    nodes: tuple[tuple[str, int], ...]
    socket_path: bytes
    token_file: str
    ca_file: str | None


def is_url(text: bytes) -> bool:
    """True if the text begins with a scheme, and so is not meant as the path of a socket.

    A text with a token counts too, so that it is refused without being repeated, unless it has a
    slash and no query: a socket may be named after a SHA-256.
    """
    is_path = b"/" in text and b"?" not in text
    return _SCHEME.match(text) is not None or (not is_path and TOKEN.search(text) is not None)


def parse_url(text: bytes) -> Url:
    """Raises InvalidError. A relative file is taken to be in the current directory."""
    scheme, _, rest = text.partition(b"://")
    if scheme.lower() != b"tenure":
        raise _invalid("must be the path of a socket, or begin with tenure://")
    if TOKEN.search(unquote_to_bytes(rest)):
        raise _invalid("must name the file that has the token, and not the token itself")
    if b"#" in rest:
        raise _invalid("must have no fragment; write # as %23")
    place, _, query = rest.partition(b"?")
    files = _parse_files(query)
    if not place.startswith(b"/"):
        nodes = place.removesuffix(b"/").split(b",")
        if len(nodes) > _NODES_MAX:
            raise _invalid(f"must name at most {_NODES_MAX} nodes")
        return Url(tuple(map(_parse_node, nodes)), b"", files[b"token_file"], files.get(b"ca_file"))
    path = _parse_path(place)
    if len(path) > rules.SOCKET_LEN_MAX:
        raise _invalid(f"must name a socket whose path has at most {rules.SOCKET_LEN_MAX} bytes")
    if b"ca_file" in files:
        raise _invalid("must have no ca_file, since a unix socket has no TLS")
    return Url((), path, files[b"token_file"], None)


def with_absolute_files(text: bytes, url: Url) -> str:
    """Returns ``text``, which was parsed as ``url``, so that it means the same in any directory."""
    files = {"token_file": url.token_file, "ca_file": url.ca_file}
    query = "&".join(f"{name}={quote(os.fsencode(path))}" for name, path in files.items() if path)
    return f"{os.fsdecode(text.partition(b'?')[0])}?{query}"


def _parse_files(query: bytes) -> dict[bytes, str]:
    files: dict[bytes, str] = {}
    for option in query.split(b"&") if query else ():
        name, _, value = option.partition(b"=")
        if name not in (b"token_file", b"ca_file") or name in files:
            raise _invalid("must have no options but token_file and ca_file, each at most once")
        path = os.fsdecode(_parse_path(value))
        files[name] = path if os.path.isabs(path) else os.path.join(os.getcwd(), path)
    if b"token_file" not in files:
        raise _invalid("must have ?token_file=PATH; `tenure access token` writes such a file")
    return files


def _parse_path(encoded: bytes) -> bytes:
    path = unquote_to_bytes(encoded)
    if not path or _BAD_ESCAPE.search(encoded) or _CONTROL.search(path):
        raise _invalid("must have paths that are not empty, without control characters or a bare %")
    return path


def _parse_node(text: bytes) -> tuple[str, int]:
    found = _NODE.fullmatch(text)
    if found is None or int(found[3] or 0) > 65535 or (found[2] and not _is_ipv6(found[2])):
        raise _invalid("must name nodes as HOST, HOST:PORT or [IPV6]:PORT, separated by commas")
    return (found[1] or found[2]).decode(), int(found[3] or PORT_DEFAULT)


def _is_ipv6(text: bytes) -> bool:
    try:
        ipaddress.IPv6Address(text.decode())
    except ValueError:
        return False
    return True


def _invalid(rule: str) -> InvalidError:
    return rules.misused("socket", "", rule, f"the URL of the node {rule}")
