"""The verbs about the access policy: docs/protocol.md, 2.5."""

from __future__ import annotations

from tenure._internal.protocol import rules
from tenure._internal.protocol.protocol import Request
from tenure._internal.rpc import answers
from tenure._internal.rpc.answers import Members
from tenure._internal.rpc.queue_verbs import QueueClient
from tenure.duration import Duration
from tenure.results import Fields

_RULE_TEXT = "must be 1..255 bytes of UTF-8 without control characters"


class AccessClient(QueueClient):
    """The plain calls, with those that change and show the access policy."""

    async def access_change(
        self,
        action: str,
        *,
        principal: str | None = None,
        namespace: str | None = None,
        value: str | int | None = None,
        owner_prefix: str | None = None,
        deadline_ms: Duration | None = None,
    ) -> Fields:
        """Administrator: one change, such as ``grant`` with the role as ``value``. The result has
        the policy's ``version``, and ``count``, which is 0 if there was nothing to change."""
        text = str(value) if isinstance(value, int) else value
        names = _texts(
            action=action, principal=principal, ns=namespace, value=text, owner=owner_prefix
        )
        return await self._fields(Request("access_change", access=names), deadline_ms)

    async def access_token(self, principal: str, *, deadline_ms: Duration | None = None) -> Fields:
        """Administrator: a new token's ``token_id``, and ``token_file``, the text of its file."""
        request = Request("access_token", access=_texts(principal=principal))
        return await self._fields(request, deadline_ms)

    async def access_show(self, *, deadline_ms: Duration | None = None) -> Members:
        """Administrator: one map for each record of the policy; a token has only its id there."""
        return await self._run(Request("access_show"), deadline_ms, answers.members)

    async def whoami(self, *, deadline_ms: Duration | None = None) -> Members:
        """As ``access_show``, for any caller, with only its own credentials and rules."""
        return await self._run(Request("whoami"), deadline_ms, answers.members)


def _texts(**given: str | None) -> dict[str, str]:
    """The parameters that were given. The node knows what each may be."""
    return {
        name: rules.check_text(name, text, rules.OWNER_LEN_MAX, _RULE_TEXT)
        for name, text in given.items()
        if text is not None
    }
