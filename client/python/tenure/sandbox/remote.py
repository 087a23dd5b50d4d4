"""The backend for a remote provisioner that speaks JSON over HTTP.

The provisioner serves four routes below ``URL/v1/namespaces/NAMESPACE``::

    GET    /sandboxes                    "sandboxes": a list
    GET    /sandboxes/ID                 "sandbox": the sandbox, or null
    PUT    /sandboxes/ID                 "sandbox": the new one, or the one that exists
    DELETE /sandboxes/ID?incarnation=X   "sandbox": what has the id once X is gone, usually null

An answer looks like this. ``health`` is ``starting``, ``ready`` or ``dead``. The pool asks again
before every reuse, and follows a changed URL or incarnation::

    {"version": 1, "namespace": "default",
     "capabilities": {"spec": true, "contract": 1},
     "sandbox": {"id": "2baf87...", "incarnation": "7c1e9a", "identity": "2baf87...",
                 "url": "http://10.0.0.7:8080", "health": "ready",
                 "spec_digest": "9f31c0...", "has_mounts": true}}

The body of a PUT is ``{"identity": "..."}``. ``capabilities`` is optional, and is read from the
answer to a GET of the id of 32 zeros. A provisioner without ``"spec": true`` there is too old. One
that has it also gets these fields in a PUT:

    user, thread: any text, so never use them in a path as they are. ``thread`` may be null.
    spec: ``mounts`` (each with ``source``, ``target``, ``read_only``), ``env`` and ``options``.
    spec_digest: store it, and return it with the sandbox, beside ``has_mounts``.
    contract: what the pool last read in ``capabilities``. If it is no longer the provisioner's, it
        answers 409 and creates nothing.

A provisioner with ``"fleet": true`` among its capabilities gets the field ``fleet`` in a PUT. It
stores that text and returns it with the sandbox, which keeps other fleets away from the sandbox.

Only a 200 that names our protocol version and namespace is an answer. So the 404 of a proxy, or a
provisioner that was pointed at another cluster, is never read as "this sandbox is gone".
"""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from tenure.sandbox import _log, http_client
from tenure.sandbox.backend import Capabilities, Instance, Support, check_name, fleet_mark
from tenure.sandbox.config import invalid, version_text
from tenure.sandbox.errors import BackendError
from tenure.sandbox.spec import Spec

_VERSION = 1
# The capabilities come with the answer about this id, which no sandbox has. A provisioner that is
# too old answers it as well, whereas its 404 for a new route could not be told from a proxy's.
_UNUSED_ID = "0" * 32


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
        self._url = f"{check_url(url)}/v{_VERSION}/namespaces/{namespace}/sandboxes"
        self._headers = check_headers(headers or {})
        self._tls = tls_for(url, tls)
        self._capabilities = Capabilities(Support.TOO_OLD)
        self.scope = f"http:{namespace}"

    async def negotiate(self) -> Capabilities:
        features = (await self._answer("GET", f"/{_UNUSED_ID}", "sandbox")).get("capabilities")
        features = features if isinstance(features, dict) else {}
        support = Support.SUPPORTED if features.get("spec") is True else Support.TOO_OLD
        version_text(features.get("contract"))
        self._capabilities = Capabilities(support, features.get("contract"), features)
        return self._capabilities

    async def create(
        self,
        sandbox_id: str,
        identity: str,
        *,
        user: str = "",
        thread: str | None = None,
        spec: Spec = Spec(),
    ) -> Instance:
        fields: dict[str, Any] = {"identity": identity}
        if self._capabilities.support is Support.SUPPORTED:
            fields.update(user=user, thread=thread, spec=spec.as_dict(), spec_digest=spec.digest)
            fields["contract"] = self._capabilities.contract
        if self._capabilities.features.get("fleet") is True:
            fields["fleet"] = fleet_mark()
        body = json.dumps(fields).encode()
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
        return (await self._answer(method, path, field, body))[field]

    async def _answer(self, method: str, path: str, field: str, body: bytes = b"") -> Any:
        url = self._url + path
        try:
            status, data = await http_client.request(method, url, body, self._headers, self._tls)
        except OSError as error:
            raise BackendError(f"{method} {url}: {error}") from error
        try:
            answer = json.loads(data)
            if (status, answer["version"], answer["namespace"]) == (200, _VERSION, self._namespace):
                if field in answer:
                    return answer
        except (ValueError, KeyError, TypeError):
            pass
        raise BackendError(
            f"{method} {url}: expected status 200 with version {_VERSION}, namespace "
            f"{self._namespace} and {field}, got {status}: {data[:200]!r}"
        ) from proxy_error(status)

    def _parse(self, fields: Any, sandbox_id: str | None = None) -> Instance:
        try:
            if sandbox_id not in (None, fields["id"]):
                raise ValueError(f"asked for {sandbox_id}")
            is_current = self._capabilities.support is Support.SUPPORTED
            return Instance(
                self.scope,
                fields["id"],
                fields["incarnation"],
                fields.get("identity"),
                fields.get("url"),
                fields["health"],
                # Without a digest, it was made before its provisioner took specifications.
                fields.get("spec_digest") or (Spec().digest if is_current else None),
                fields.get("has_mounts") is True,
                fleet=fields.get("fleet") or None,
            )
        except (ValueError, KeyError, TypeError) as error:
            raise BackendError(f"unverifiable sandbox ({error!r}): {fields!r:.200}") from error


def proxy_error(status: int) -> ConnectionError | None:
    """The cause of an answer by which a proxy says that the provisioner is away. It counts as a
    refusal: the provisioner itself may send these statuses for a call that it has not begun."""
    return ConnectionRefusedError() if status in (502, 503, 504) else None


def check_headers(headers: Mapping[str, str]) -> dict[str, str]:
    for name, value in headers.items():
        if not re.fullmatch(r"[A-Za-z0-9_-]+: [ -~]*", f"{name}: {value}"):
            raise invalid("headers", name, "must be printable ASCII")
    return {"Content-Type": "application/json", **headers}


def tls_for(url: str, tls: ssl.SSLContext | None) -> ssl.SSLContext | None:
    if tls is not None and not url.startswith("https:"):
        raise invalid("url", url, "must begin with https:// if tls is given")
    return (tls or ssl.create_default_context()) if url.startswith("https:") else None


def check_url(url: str) -> str:
    """Returns the URL without a slash at its end."""
    try:
        if isinstance(url, str) and re.fullmatch(r"https?://[!-~]+", url):
            parts = urlsplit(url)
            if parts.hostname and parts.port != 0 and not re.search("[@?#]", url):
                return url.rstrip("/")
    except ValueError:
        pass
    raise invalid("url", url, "must be http[s]://HOST[:PORT][/PATH]")
