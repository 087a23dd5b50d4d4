"""A gateway as users write it: the product's Python client, out of this tree, and its keeper."""
import os
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../..", "client",
                                "python"))

from tenure import Client, Keeper, TenureError  # noqa: E402 the path comes first

__all__ = ["Client", "Gateway", "TenureError"]


class Gateway:
    """Holds leases by the keeper at one node, and remembers what that says of them."""

    def __init__(self, node, owner):
        self.client = Client(node.socket_path, owner=owner)
        self.told = []  # (kind of event, was the lease held at that moment)
        self.keeper = Keeper(self.client, on_event=self._note)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.keeper.close()
        self.client.close()

    def _note(self, event):
        self.told.append((event.kind.name, self.keeper.holds(event.verdict.key)))

    def count(self, kind):
        """How many events of that kind there were."""
        return sum(told == kind for told, _ in self.told)
