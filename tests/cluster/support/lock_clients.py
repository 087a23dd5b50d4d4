"""Real Redis lock clients, each a process of redis_clients/ behind one interface.

A process reads lines `VERB KEY VALUE TTL_MS`, calls its library, and prints `true`, `false`, a
number, or `error TEXT`. `false` is the library's way to say "held" or "not yours". If the
variable SENTINELS lists ports, the process finds its server through them.
"""
import functools
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys

from harness import Skip, check
from redis_port import Error

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "redis_clients")
NAMES = ("redis-py", "Laravel", "older redsync", "older redislock", "newer redsync",
         "newer redislock")
WRAPPERS = ("django-redis", "Predis")  # redis-py's lock and Laravel's, in other surroundings


def go(*arguments):
    path = f"{os.environ['PATH']}:/usr/local/go/bin:/usr/lib/go/bin"
    if not shutil.which("go", path=path):
        raise Skip("there is no go command")
    return subprocess.run(["go", *arguments], cwd=FOLDER, env={**os.environ, "PATH": path},
                          capture_output=True, text=True, check=False)


@functools.cache
def go_program(age):
    """The older releases are those of go.mod, which Debian 12's Go can build."""
    module = "-modfile=newer.mod" if age == "newer" else "-modfile=go.mod"
    fetched = go("mod", "download", module)
    if fetched.returncode != 0:
        raise Skip(f"this Go cannot get the {age} modules: {' '.join(fetched.stderr.split())}")
    program = os.path.join(os.environ["TENURE_BUILD"], f"redis_locks_{age}")
    built = go("build", "-buildvcs=false", module, f"-tags={age}", "-o", program, ".")
    check(built.returncode == 0, built.stderr)
    return program


@functools.cache
def command_of(name):
    if name == "redis-py":
        if not importlib.util.find_spec("redis"):
            raise Skip("no redis-py; `scripts/setup` installs it")
        return [sys.executable, "-B", os.path.join(FOLDER, "locks.py")]
    if name == "django-redis":
        if not importlib.util.find_spec("django_redis"):
            raise Skip("no django-redis; `scripts/setup --all` installs it")
        return [*command_of("redis-py"), "django"]
    if name == "redis-rb":
        if not shutil.which("ruby") or subprocess.run(
                ["ruby", "-rredis", "-e", ""], capture_output=True, check=False).returncode:
            raise Skip("no Ruby with redis-rb; `scripts/setup --all` installs them")
        return ["ruby", os.path.join(FOLDER, "locks.rb")]
    if name in ("Laravel", "Predis"):
        driver = "predis" if name == "Predis" else "phpredis"
        has_driver = ("stream_resolve_include_path('Predis/autoload.php')" if name == "Predis"
                      else "extension_loaded('redis')")
        probe = (f"exit((int) !({has_driver} && "
                 "stream_resolve_include_path('Illuminate/Cache/autoload.php') && "
                 "stream_resolve_include_path('Illuminate/Redis/autoload.php')));")
        if not shutil.which("php") or subprocess.run(["php", "-r", probe], check=False).returncode:
            raise Skip(f"no PHP with Laravel and {driver}; `scripts/setup --all` installs them")
        return ["php", os.path.join(FOLDER, "locks.php"), driver]
    age, library = name.split()
    return [go_program(age), library]


def available(names=NAMES):
    """Those that run on this machine; it prints why the others do not."""
    found = []
    for name in names:
        try:
            command_of(name)
            found.append(name)
        except Skip as reason:
            print(f"    without {name}: {reason}")
    if not found:
        raise Skip("no client runs here")
    return found


class LockClient:
    """With `resends` off, go-redis sends each command once, as the others do anyway. With
    `sentinels`, a list of ports, the client asks those for its port."""

    def __init__(self, name, port, password=None, resends=True, sentinels=()):
        self.name = name
        url = f"redis://{f':{password}@' if password else ''}127.0.0.1:{port}/1"
        if not resends and re.match("older|newer", name):
            url += "?max_retries=-1"
        ports = ",".join(map(str, sentinels))
        self.process = subprocess.Popen([*command_of(name), url], stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                                        env={**os.environ, "SENTINELS": ports})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()

    def ask(self, verb, key, value, ttl_ms=600_000):
        """True, False, a number or an Error."""
        print(verb, key, value, ttl_ms, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline().strip()
        if not line:
            check(False, f"{self.name} ended at {verb}: {self.process.stderr.read()}")
        return Error(line.removeprefix("error ")) if line.startswith("error ") else json.loads(line)
