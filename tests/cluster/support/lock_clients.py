"""Real Redis lock clients, each a process of redis_clients/ behind one interface.

A process reads lines `VERB KEY VALUE TTL_MS`, calls its library, and prints `true`, `false`, a
number, or `error TEXT`. `false` is the library's way to say "held" or "not yours". If the
variable SENTINELS lists ports, the process finds its server through them. Where a library draws
its own values, VALUE only names the lock within the process.
"""
import functools
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

from harness import Skip, check, leave_out
from http_examples import go_for, needs
from redis_port import Error, install

FOLDER = pathlib.Path(__file__).resolve().with_name("redis_clients")
NAMES = ("redis-py", "Laravel", "older redsync", "older redislock", "newer redsync",
         "newer redislock")
WRAPPERS = ("django-redis", "Predis")  # redis-py's lock and Laravel's, in other surroundings
# The libraries that come from their language's registry, at the versions pinned in FOLDER.
LIBRARIES = {
    "python": ("newer redis-py", "redis-py asyncio", "valkey-py", "coredis", "newer django-redis",
               "pottery", "redlock-py", "aioredlock", "celery-once", "celery-singleton"),
    "node": ("ioredis", "iovalkey", "node-redis", "valkey-glide", "redlock 4", "redlock 5",
             "@sesamecare-oss/redlock", "redis-semaphore"),
    "java": ("Jedis", "Lettuce", "Spring Integration", "ShedLock", "ShedLock safeUpdate"),
    "go": ("newer redsync", "newer redislock", "rueidislock")}
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]  # for a quick start


def go(*arguments):
    return subprocess.run([go_for(FOLDER), *arguments], cwd=FOLDER, capture_output=True, text=True,
                          check=False)


@functools.cache
def go_program(age):
    """go.mod pins the libraries' older releases, and newer.mod their latest."""
    module = "-modfile=newer.mod" if age == "newer" else "-modfile=go.mod"
    fetched = go("mod", "download", module)
    if fetched.returncode != 0:
        raise Skip(f"the {age} modules cannot be fetched: {' '.join(fetched.stderr.split())}")
    program = os.path.join(os.environ["TENURE_BUILD"], f"redis_locks_{age}")
    built = go("build", "-buildvcs=false", module, f"-tags={age}", "-o", program, ".")
    check(built.returncode == 0, built.stderr)
    return program


@functools.cache
def python_with(age):
    """newer.txt pins the libraries' latest releases, and older.txt those of Debian 12."""
    create = [os.path.realpath(sys.executable), "-m", "venv", "--clear", "venv"]
    pip = ["venv/bin/python", "-m", "pip", "install", "--no-deps", "-r", f"{age}.txt"]
    folder = install(f"python-{age}", ([], create), ([FOLDER / f"{age}.txt"], pip))
    return folder / "venv/bin/python"


@functools.cache
def node_folder():
    """Node.js looks for modules beside the program, so the driver is copied there."""
    needs("node", "npm")
    return install("node", ([FOLDER / "package.json", FOLDER / "package-lock.json"],
                            ["npm", "ci", "--ignore-scripts", "--no-audit"]),
                   ([FOLDER / "locks.mjs"], ["node", "--check", "locks.mjs"]))


@functools.cache
def java_with_libraries():
    needs("mvn", "javac")
    fetch = ["mvn", "--batch-mode", "--quiet", "-Dmdep.outputFile=classpath",
             "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath"]
    # The jars' manifests and annotations name what is not there, hence the two exceptions.
    javac = ("javac --release 25 -Xlint:all,-path,-classfile -Werror "
             '-cp "$(cat classpath)" Locks.java')
    folder = install("java", ([FOLDER / "pom.xml"], fetch),
                     ([FOLDER / "Locks.java"], ["sh", "-c", javac]))
    return [*JAVA, "-cp", f"{folder}:{(folder / 'classpath').read_text()}"]


@functools.cache
def command_of(name):
    if name in LIBRARIES["python"]:
        return [python_with("newer"), FOLDER / "locks.py", name]
    if name in LIBRARIES["node"]:
        return ["node", node_folder() / "locks.mjs", name]
    if name in (*LIBRARIES["java"], "Redisson"):
        return [*java_with_libraries(), "Locks", name]
    if name.startswith("rueidislock"):
        return [go_program("newer"), name]
    if name in ("redis-py", "django-redis"):
        return [python_with("older"), FOLDER / "locks.py", name]
    if name == "redis-rb":
        if not shutil.which("ruby") or subprocess.run(
                ["ruby", "-rredis", "-e", ""], capture_output=True, check=False).returncode:
            raise Skip("no Ruby with redis-rb; `scripts/setup --all` installs them")
        return ["ruby", FOLDER / "locks.rb"]
    if name in ("Laravel", "Predis"):
        driver = "predis" if name == "Predis" else "phpredis"
        has_driver = ("stream_resolve_include_path('Predis/autoload.php')" if name == "Predis"
                      else "extension_loaded('redis')")
        probe = (f"exit((int) !({has_driver} && "
                 "stream_resolve_include_path('Illuminate/Cache/autoload.php') && "
                 "stream_resolve_include_path('Illuminate/Redis/autoload.php')));")
        if not shutil.which("php") or subprocess.run(["php", "-r", probe], check=False).returncode:
            raise Skip(f"no PHP with Laravel and {driver}; `scripts/setup --all` installs them")
        return ["php", FOLDER / "locks.php", driver]
    age, library = name.split()
    return [go_program(age), library]


def available(names=NAMES):
    """Those that run on this machine; it reports why the others do not."""
    found = []
    for name in names:
        try:
            command_of(name)
            found.append(name)
        except Skip as reason:
            leave_out(name, reason)
    if not found:
        raise Skip("no client runs here")
    return found


class LockClient:
    """With `resends` off, go-redis sends each command once, as the others do anyway. With
    `sentinels`, a list of ports, the client asks those for its port."""

    def __init__(self, name, port, password=None, resends=True, sentinels=()):
        self.name = name
        url = f"redis://{f':{password}@' if password else ''}127.0.0.1:{port}/1"
        if not resends and re.search("redsync|redislock", name):
            url += "?max_retries=-1"
        ports = ",".join(map(str, sentinels))
        self.log = tempfile.TemporaryFile("w+", errors="replace")  # a pipe would fill up
        self.process = subprocess.Popen([*command_of(name), url], stdin=subprocess.PIPE,
                                        stdout=subprocess.PIPE, stderr=self.log, text=True,
                                        env={**os.environ, "SENTINELS": ports})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.communicate()
        self.log.close()

    def ask(self, verb, key, value, ttl_ms=600_000):
        """True, False, a number or an Error."""
        print(verb, key, value, ttl_ms, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline().strip()
        if not line:
            self.log.seek(0)
            check(False, f"{self.name} ended at {verb}: {self.log.read()}")
        return Error(line.removeprefix("error ")) if line.startswith("error ") else json.loads(line)
