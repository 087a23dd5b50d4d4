"""A gateway for compose.yml: `GET /USER/THREAD` is one turn on the sandbox of that thread.

`tenure run` starts it with TENURE_SOCKET set, so it needs to know nothing about the cluster.
"""

import logging
import re
import signal
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from directory_backend import DirectoryBackend
from tenure import TenureError
from tenure.sandbox import Config, Pool

# Shorter than the defaults, so that a killed gateway's sandboxes are adopted within 13 s.
CONFIG = Config(ttl_ms=6_000, grace_ms=6_000, reconcile_interval_ms=1_000, total_timeout_ms=10_000)


class Handler(BaseHTTPRequestHandler):
    pool: Pool
    timeout = 5  # seconds; a silent client must not hold up the shutdown

    def do_GET(self) -> None:
        if not (path := re.fullmatch(r"/([\w.-]+)/([\w.-]+)", self.path)):
            self.reply(404, "usage: GET /USER/THREAD")
            return
        try:
            with self.pool.turn(user=path[1], thread=path[2]) as sandbox:
                # Use the sandbox here. No gateway stops it during the turn.
                text = f"sandbox {sandbox.id}, incarnation {sandbox.instance.incarnation}"
            self.reply(200, text)
        except TenureError as error:
            self.reply(503, str(error))

    def reply(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    stopping = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopping.set())
    # On the way out, the server finishes its requests, and then the pool stops its sandboxes.
    with Pool(DirectoryBackend(Path("/sandboxes")), CONFIG) as Handler.pool:
        with ThreadingHTTPServer(("", 8000), Handler) as server:
            server.daemon_threads = False
            server.timeout = 0.2
            while not stopping.is_set():
                server.handle_request()


if __name__ == "__main__":
    main()
