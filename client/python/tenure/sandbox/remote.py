"""The backend for a remote provisioner that speaks JSON over HTTP; see docs/sandbox-pool.md.

Only a 200 that names our protocol version and namespace is an answer. So the 404 of a proxy, or a
provisioner that was pointed at another cluster, is never read as "this sandbox is gone".
"""

from __future__ import annotations

import json
import logging
import re
import ssl
from typing import Any, Mapping, Sequence
from urllib.parse import urlsplit

from tenure.sandbox import http_client
from tenure.sandbox.backend import Instance, check_name
from tenure.sandbox.config import invalid
from tenure.sandbox.errors import BackendError

_VERSION = 1
_log = logging.getLogger("tenure.sandbox")


class HttpBackend:
    """Args:
        url: of the provisioner, ``http://`` or ``https://``, with or without a path.
        namespace: the provisioner's name for this set of sandboxes.
        headers: sent with every request, such as ``Authorization``.
        tls: for ``https://``. None: the system's CAs.
    """

    def __init__(
        self,
        url: str,
        *,
        namespace: str = "default",
        headers: Mapping[str, str] | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._namespace = check_name("namespace", namespace)
        self._url = f"{_check_url(url).rstrip('/')}/v{_VERSION}/namespaces/{namespace}/sandboxes"
        self._headers = {"Content-Type": "application/json", **(headers or {})}
        for name, value in self._headers.items():
            if not re.fullmatch(r"[A-Za-z0-9_-]+: [ -~]*", f"{name}: {value}"):
                raise invalid("headers", name, "must be printable ASCII")
        if tls is not None and not url.startswith("https:"):
            raise invalid("url", url, "must begin with https:// if tls is given")
        self._tls = (tls or ssl.create_default_context()) if url.startswith("https:") else None
        self.scope = f"http:{namespace}"

    async def create(self, sandbox_id: str, identity: str) -> Instance:
        body = json.dumps({"identity": identity}).encode()
        return self._parse(await self._ask("PUT", f"/{sandbox_id}", "sandbox", body), sandbox_id)

    async def find(self, sandbox_id: str) -> Instance | None:
        found = await self._ask("GET", f"/{sandbox_id}", "sandbox")
        return None if found is None else self._parse(found, sandbox_id)

    async def list(self) -> Sequence[Instance]:
        listed = await self._ask("GET", "", "sandboxes")
        if not isinstance(listed, Sequence) or isinstance(listed, str):
            raise BackendError(f"the provisioner sent no list of sandboxes: {listed!r:.200}")
        instances = []
        for fields in listed:
            try:
                instances.append(self._parse(fields))
            except BackendError as error:  # one bad entry must not end adoption for the others
                _log.warning("%s", error)
        return instances

    async def stop(self, instance: Instance) -> None:
        path = f"/{instance.id}?incarnation={instance.incarnation}"
        left = await self._ask("DELETE", path, "sandbox")
        if left is not None and self._parse(left, instance.id).incarnation == instance.incarnation:
            raise BackendError("the provisioner still has this incarnation")

    async def _ask(self, method: str, path: str, field: str, body: bytes = b"") -> Any:
        url = self._url + path
        try:
            status, data = await http_client.request(method, url, body, self._headers, self._tls)
        except OSError as error:
            raise BackendError(f"{method} {url}: {error}") from error
        try:
            answer = json.loads(data)
            if (status, answer["version"], answer["namespace"]) == (200, _VERSION, self._namespace):
                return answer[field]
        except (ValueError, KeyError, TypeError):
            pass
        raise BackendError(
            f"{method} {url}: expected status 200 with version {_VERSION}, namespace "
            f"{self._namespace} and {field}, got {status}: {data[:200]!r}"
        )

    def _parse(self, fields: Any, sandbox_id: str | None = None) -> Instance:
        try:
            if sandbox_id not in (None, fields["id"]):
                raise ValueError(f"asked for {sandbox_id}")
            return Instance(
                self.scope,
                fields["id"],
                fields["incarnation"],
                fields.get("identity"),
                fields.get("url"),
                fields["health"],
            )
        except (ValueError, KeyError, TypeError) as error:
            raise BackendError(f"unverifiable sandbox ({error!r}): {fields!r:.200}") from error


def _check_url(url: str) -> str:
    try:
        if isinstance(url, str) and re.fullmatch(r"https?://[!-~]+", url):
            parts = urlsplit(url)
            if parts.hostname and parts.port != 0 and not re.search("[@?#]", url):
                return url
    except ValueError:
        pass
    raise invalid("url", url, "must be http[s]://HOST[:PORT][/PATH]")
