"""The users of the case `fleet`: HTTP requests to the example's gateways, and what came of each."""
import contextlib
import functools
import http.client
import itertools
import random
import re
import secrets
import threading
import time
from typing import NamedTuple

API_KEY = secrets.token_hex(32)
LONG_S = 8  # over the example's TTL, and within the time that uvicorn gives a last request
SHARED_THREADS = 6


class Turn(NamedTuple):
    gateway: str
    thread: str
    began_s: float
    ended_s: float
    status: int | None  # None: no answer
    text: str

    @property
    def number(self):
        """As its sandbox has counted."""
        return int(re.fullmatch(r"turn (\d+) in sandbox \w+\n", self.text)[1])

    @property
    def sandbox(self):
        return self.text.split()[-1]


class Load:
    """Each gateway gets long turns on a thread of its own, and short ones on shared threads."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.turns = []

    def ask(self, gateway, thread, seconds=0):
        began_s = time.monotonic()
        link = http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=seconds + 90)
        try:
            link.request("GET", f"/user/{thread}?seconds={seconds}",
                         headers={"Authorization": f"Bearer {API_KEY}"})
            reply = link.getresponse()
            status, text = reply.status, reply.read().decode()
        except (OSError, http.client.HTTPException) as error:
            status, text = None, repr(error)
        finally:
            link.close()
        turn = Turn(gateway.service, thread, began_s, time.monotonic(), status, text)
        self.turns.append(turn)
        return turn

    def short_turn(self, shared_threads, gateway):
        thread = f"shared-{self.rng.randrange(shared_threads)}"
        self.ask(gateway, thread, self.rng.choice((0, 0, 0.3, 1.5)))

    def long_turn(self, gateway):
        self.ask(gateway, gateway.service, LONG_S)

    @contextlib.contextmanager
    def on(self, gateways, shared_threads=SHARED_THREADS):
        """Goes on asking a gateway that is down, as a load balancer without health checks would."""
        over = threading.Event()

        def repeat(turn, gateway):
            while not over.wait(0.2):
                turn(gateway)

        short_turn = functools.partial(self.short_turn, shared_threads)
        users = [threading.Thread(target=repeat, args=pair, daemon=True)
                 for pair in itertools.product((short_turn, self.long_turn), gateways)]
        for user in users:
            user.start()
        try:
            yield
        finally:
            over.set()
        for user in users:
            user.join()
