"""Chat turns through a gateway's HTTP API, and the mock model that runs commands in them."""
import itertools
import json
import re
import threading
import uuid
from concurrent.futures import Future

import httpx

from harness import wait_until
from stand_ins import Server

HANG_S = 120
STEP_S = 3  # between the commands of a long turn, so that DeerFlow never finds its sandbox idle
_TURNS = {}


class Turn:
    """Begins a turn. It runs commands in its sandbox until `end`, and one more after that."""

    def __init__(self, gateway, thread=None, commands=1):
        """`commands`: how many to run; None for a long turn."""
        self.gateway, self.commands = gateway, commands
        self.thread = thread or httpx.post(
            f"{gateway.url}/api/threads", json={}, timeout=HANG_S).json()["thread_id"]
        self.outputs = []
        self.is_ending, self._stream = threading.Event(), Future()
        self.name = f"turn-{uuid.uuid4().hex}"
        _TURNS[self.name] = self
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self):
        try:
            self._stream.set_result(httpx.post(
                f"{self.gateway.url}/api/threads/{self.thread}/runs/stream", timeout=HANG_S,
                json={"assistant_id": "lead_agent", "config": {"recursion_limit": 1000},
                      "input": {"messages": [{"role": "user", "content": self.name}]}}).text)
        except httpx.HTTPError as error:
            self._stream.set_result(repr(error))

    def next_message(self, output):
        """The model's answer to the user's message, or else to the output of a command."""
        if output is not None:
            self.outputs.append(output)
        if len(self.outputs) == self.commands:
            return {"content": f"answer to {self.name}"}
        if self.commands is None and self.outputs and self.is_ending.wait(STEP_S):
            self.commands = len(self.outputs) + 1
        arguments = {"description": "a step", "command": f"echo {len(self.outputs)}"}
        return {"content": "", "tool_calls": [{
            "id": uuid.uuid4().hex, "type": "function",
            "function": {"name": "bash", "arguments": json.dumps(arguments)}}]}

    def begun(self):
        """Waits until it has run its first command."""
        wait_until(lambda: self.outputs or self._stream.done(), "a first command", HANG_S)
        return self if self.sandbox else self.served()

    @property
    def sandbox(self):
        """The incarnation that ran all of its commands, or None if there is no such one."""
        found = len(set(self.outputs)) == 1 and re.fullmatch(r"incarnation (\w+)", self.outputs[0])
        return found[1] if found else None

    def end(self):
        """Waits until the user has the model's answer."""
        self.is_ending.set()
        stream = self._stream.result(HANG_S)
        assert f"answer to {self.name}" in stream, f"{self.gateway.name}: {stream[-1500:]}"
        return self

    def served(self):
        """As `end`, for a turn that must have had one sandbox from beginning to end."""
        assert self.end().sandbox, (
            f"a turn at {self.gateway.name} had no sandbox, or lost it: "
            f"{[output for output, _ in itertools.groupby(self.outputs)]}")
        return self


def unwrap(result):
    """A tool's output. Newer versions of DeerFlow put it into a JSON object."""
    return json.loads(result)["content"] if result.startswith("{") else result


class Model(Server):
    """OpenAI's chat completions."""

    def answer(self, request, body):
        messages = body["messages"]
        users = json.dumps([message for message in messages if message["role"] == "user"])
        turn = _TURNS[re.findall(r"turn-[0-9a-f]{32}", users)[-1]]
        message = turn.next_message(
            unwrap(messages[-1]["content"]) if messages[-1]["role"] == "tool" else None)
        choice = {"index": 0, "message": {"role": "assistant", **message},
                  "finish_reason": "tool_calls" if "tool_calls" in message else "stop"}
        return {"id": uuid.uuid4().hex, "object": "chat.completion", "created": 0,
                "model": "mock", "choices": [choice]}


def end_all_turns():
    """The long turns of a failed test would keep their sandboxes through the next test."""
    for turn in _TURNS.values():
        turn.is_ending.set()


def long_turns(gateways):
    return [turn.begun() for turn in [Turn(gateway, commands=None) for gateway in gateways]]


def ended_turns(gateways):
    """They end together, so that no sandbox is reaped as idle while the next one starts."""
    turns = long_turns(gateways)
    for turn in turns:
        turn.is_ending.set()
    return [turn.served() for turn in turns]
