"""The machine: whether it is quiet, what it is, and which versions it has."""
import datetime
import importlib.metadata
import os
import platform
import re
import subprocess
import time

from bed import ROOT, proc_number
from harness import Skip
from peers import server


def wait_for_quiet():
    """For a second at most: what the last system has left to do must not count against the next."""
    def idle_s():
        with open("/proc/uptime", encoding="ascii") as uptime:
            return float(uptime.read().split()[1])

    for _ in range(10):
        before_s = idle_s()
        time.sleep(0.1)
        if idle_s() - before_s >= 0.1 * (os.cpu_count() - 0.25):
            return


def said(pattern, *command):
    """The group of that pattern in what a command prints."""
    try:
        text = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    except OSError:
        text = ""
    found = re.search(pattern, text)
    return found[1] if found else "unknown"


def describe(programs):
    def of_peer(name):
        try:
            return said(version, *server(name), "--version")
        except Skip:
            return "unknown"

    def pinned(path, before):
        return said(before + version, "cat", f"tests/bench/{path}")

    version = r"(\d+\.\d+\.\d+)"
    virtual = said(r"Hypervisor vendor: +(.+)", "lscpu")
    return {
        "date": str(datetime.date.today()),
        "commit": said(r"(\w+)", "git", "rev-parse", "--short", "HEAD"),
        "cores": len(os.sched_getaffinity(0)),
        "processor": (said(r"Model name: +(.+)", "lscpu") +
                      ("" if virtual == "unknown" else f", virtual ({virtual})")),
        "memory_gb": round(proc_number("meminfo", "MemTotal") / 2**20),
        "file_system": said(r"(\w+)", "findmnt", "-no", "FSTYPE", "-T", programs),
        "system": (f"{platform.freedesktop_os_release()['PRETTY_NAME']}, "
                   f"Linux {platform.release().split('-')[0]}"),
        "tenure": said(version, os.path.join(programs, "tenured"), "--version"),
        "checksum": said(r"(\w{16})", "sha256sum", os.path.join(programs, "tenured")),
        "etcd": of_peer("etcd"),
        "redis": of_peer("redis-server"),
        "python": platform.python_version(),
        "redis_py": importlib.metadata.version("redis"),
        "hiredis": importlib.metadata.version("hiredis"),
        "go_redis": pinned("go_load/go.mod", "go-redis/v9 v"),
        "redsync": pinned("go_load/go.mod", "redsync/v4 v"),
        "etcd_client": pinned("holders/go.mod", "etcd/client/v3 v"),
    }
