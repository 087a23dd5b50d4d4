"""A socket in front of a node that delays or drops what passes."""

import contextlib
import socket
import threading
import time


class Relay:
    """Requests take `delay_s`, and replies `reply_delay_s`. The next `drops` replies break their
    connection instead."""

    def __init__(self, path, node_path):
        self.path, self._node_path = str(path), node_path
        self.delay_s = self.reply_delay_s = self.drops = 0
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.path)
        self._listener.listen()

    def __enter__(self):
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                caller, node = self._listener.accept()[0], socket.socket(socket.AF_UNIX)
                node.connect(self._node_path)
                for ends in ((caller, node, True), (node, caller, False)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, target, is_request):
        with contextlib.suppress(OSError), source:
            while data := source.recv(1 << 16):
                time.sleep(self.delay_s if is_request else self.reply_delay_s)
                if self.drops and not is_request:
                    self.drops -= 1
                    break
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
