"""What the remote clients of the chaos test record, on one node without containers."""
import json
from unittest import mock

import pytest

from harness import Cluster, check, wait_until
from remote import RemoteLoad
from tenure._internal.protocol.reader import BrokenReply
from tenure._internal.rpc.call import Call


@pytest.mark.quick
@pytest.mark.slow
def case_repeated_claim():
    """The connection breaks when the node has answered a claim, and the client repeats it."""
    answer, broken, repeated = Call.answer, {}, []

    def lose_first_reply(call, reply):
        if call.request.method == "claim" and reply.error is None:
            if broken.setdefault(call, call.sent_ns) == call.sent_ns:
                raise BrokenReply("lost")
            repeated.append(call)
        return answer(call, reply)

    with Cluster(1, with_api=True) as cluster, mock.patch.object(Call, "answer", lose_first_reply):
        url = cluster.url()
        with RemoteLoad(lambda: url, seed=1) as load:
            wait_until(lambda: len(repeated) > 2 and load.count("outcome") > 20, "a repeated claim")
    claims = [record for record in map(json.loads, load.lines()) if record["op"] == "claim"]
    unknown = [record for record in claims if record.get("error") == "UNKNOWN"]
    check(len(unknown) >= len(broken), f"{len(broken)} replies were lost, but: {claims}")
    for second in (record for record in claims if "outcome" in record):
        first = max((record for record in claims if record["client"] == second["client"] and
                     record["return_ns"] <= second["call_ns"]), key=lambda r: r["call_ns"])
        check("error" in first and first["key"] == second["key"], f"{first} precedes {second}")
