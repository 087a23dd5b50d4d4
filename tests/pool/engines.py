"""What runs the sandboxes of a test, and tells the history when each was created and stopped."""
import asyncio
import contextlib
import dataclasses
import io
import json
import os
import random
import re
import shutil
import subprocess
import tarfile
import time
import uuid
from pathlib import PurePath

import tenure
from harness import Skip
from tenure.sandbox import Instance, MemoryBackend

# An HTTP server that needs no module, so that the image is perl and its libraries. It echoes the
# request, and leaves it to the client to close the connection.
SERVER = r'''
socket(S, 2, 1, 0); bind(S, pack("S n N x8", 2, 8080, 0)); listen(S, 16); $SIG{PIPE} = "IGNORE";
while (accept(my $client, S)) {
    sysread($client, $_, 4096); $status = -e "/dev/shm/failing" ? 500 : 200;
    syswrite($client, "HTTP/1.1 $status X\r\nContent-Length: " . length() . "\r\n\r\n$_");
    shift(@open) if push(@open, $client) > 100;
}
'''


def environment(**more):
    """For a gateway's process, which imports the same package as the test."""
    return {**os.environ, "PYTHONPATH": os.path.dirname(tenure.__path__[0]), **more}


def docker(*arguments, **options):
    return subprocess.run(["docker", *arguments], check=True, capture_output=True, timeout=120,
                          **options).stdout.decode()


def need_an_engine():
    try:
        docker("version")
    except (OSError, subprocess.SubprocessError) as error:
        raise Skip("no Docker engine answers") from error


class MemoryEngine(contextlib.AbstractContextManager):
    """One MemoryBackend in the test's process, which the gateways call through their pipes. Like a
    real engine it finishes a call whose caller has died."""

    options = None

    def __init__(self):
        self.backend = MemoryBackend()
        self.history = None

    def __exit__(self, *_):
        pass

    async def observe(self, history):
        self.history = history

    async def remaining(self):
        return list(self.backend.instances)

    async def call(self, method, *arguments):
        if method == "list":
            return [dataclasses.astuple(one) for one in await self.backend.list()]
        if method == "stop":
            instance = Instance(*arguments)
            await asyncio.sleep(random.uniform(0, 0.005))
            await self.backend.stop(instance)
            self.history.stopped.setdefault(instance.incarnation, time.time())
            return None
        instance = await getattr(self.backend, method)(*arguments)
        if method == "create":
            self.history.created.setdefault(instance.incarnation, (instance.id, time.time()))
        return instance and list(vars(instance).values())


class DockerEngine(contextlib.AbstractContextManager):
    """An image and a pool name of this run alone. It removes only what has that name as a label."""

    def __init__(self):
        self.name = f"tenure-pool-test-{uuid.uuid4().hex[:8]}"
        self.filter = f"--filter=label=tenure.pool={self.name}"
        self.command = ["/perl", "-e", SERVER]
        self.options = {"image": self.name, "name": self.name, "command": self.command,
                        "port": 8080, "network": "bridge",
                        "run_args": ["--cap-drop=ALL", "--read-only"]}

    def __enter__(self):
        need_an_engine()
        if not (perl := shutil.which("perl")):
            raise Skip("perl, from which the image is made, is not installed")
        libraries = re.findall(r"(/\S+) \(", subprocess.check_output(["ldd", perl], text=True))
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            tar.add(perl, "perl")
            # Rootless Docker 20.10 gives mode 0600 to a directory that the archive lacks.
            directories = {one for path in libraries for one in PurePath(path).parents[:-1]}
            for path in (*sorted(directories), *libraries):
                tar.add(path, recursive=False)
        docker("import", "-", self.name, input=archive.getvalue())
        return self

    def __exit__(self, *_):
        if containers := self.containers():
            with contextlib.suppress(subprocess.CalledProcessError):  # one was being removed
                docker("rm", "--force", "--volumes", *containers)
        docker("rmi", "--force", self.name)

    def containers(self):
        return docker("ps", "--all", "--quiet", self.filter).split()

    async def remaining(self):
        return await asyncio.to_thread(self.containers)

    async def observe(self, history):
        events = await asyncio.create_subprocess_exec(
            "docker", "events", self.filter, "--filter=type=container", "--format={{json .}}",
            f"--since={int(time.time()) - 1}", stdout=subprocess.PIPE)
        try:
            async for line in events.stdout:
                event = json.loads(line)
                container, at = event["Actor"]["ID"], event["timeNano"] / 1e9
                if event["Action"] == "create":
                    history.created[container] = (event["Actor"]["Attributes"]["tenure.id"], at)
                elif event["Action"] in ("kill", "die", "destroy"):
                    history.stopped.setdefault(container, at)
        finally:
            with contextlib.suppress(ProcessLookupError):
                events.kill()
            await events.wait()
