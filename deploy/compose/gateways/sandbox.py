"""The program that each turn runs in its sandbox; put yours in its place.

Its input is the request's query: with `seconds=N`, the turn takes that long. It prints the
answer. A sandbox can write only to /tmp, which lasts as long as the sandbox does.
"""

import socket
import sys
import time
from urllib.parse import parse_qsl

with open("/tmp/turns", "ab", buffering=0) as turns:  # a byte for each turn
    turns.write(b".")
    number = turns.tell()
time.sleep(float(dict(parse_qsl(sys.stdin.read())).get("seconds", 0)))
print(f"turn {number} in sandbox {socket.gethostname()}")
