"""One worker of test_quiet_fleet.py: a pool that takes JSON lines on standard input, and answers
each."""
import json
import os
import pathlib
import sys
import uuid

from tenure.sandbox import Config, Instance, Pool, fleet_mark


class LinkBackend:
    """Each sandbox is a symbolic link in a directory that all workers share."""

    scope = "links:default"

    def __init__(self, directory):
        self.directory = pathlib.Path(directory)

    async def create(self, sandbox_id, identity):
        mark = fleet_mark()
        (self.directory / sandbox_id).symlink_to(f"{uuid.uuid4().hex} {identity} {mark}")
        return await self.find(sandbox_id)

    async def find(self, sandbox_id):
        try:
            incarnation, identity, mark = os.readlink(self.directory / sandbox_id).split(" ")
        except FileNotFoundError:
            return None
        return Instance(self.scope, sandbox_id, incarnation, identity, fleet=mark or None)

    async def list(self):
        found = [await self.find(name) for name in os.listdir(self.directory)]
        return [instance for instance in found if instance is not None]

    async def stop(self, instance):
        (self.directory / instance.id).unlink(missing_ok=True)


def main():
    socket_path, directory, config = sys.argv[1:]
    turns = {}
    with Pool(LinkBackend(directory), Config(**json.loads(config)),
              socket_path=socket_path) as pool:
        print(json.dumps(pool.owner_id), flush=True)
        for line in sys.stdin:
            order, argument = json.loads(line)
            if order == "begin":
                turns[argument] = pool.acquire("user", argument)
                answer = turns[argument].id
            elif order == "end":
                answer = turns.pop(argument).release()
            else:
                answer = pool.shutdown(stop=argument)
            print(json.dumps(answer), flush=True)


main()
