"""On what, and with which versions, something was measured."""
import datetime
import os
import platform
import re
import subprocess

from bed import ROOT, proc_number


def said(pattern, *command):
    """The group of that pattern in what a command prints."""
    try:
        text = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    except OSError:
        text = ""
    found = re.search(pattern, text)
    return found[1] if found else "unknown"


def describe(programs):
    servers = os.path.join(ROOT, "build", "servers", "usr", "bin")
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
        "etcd": said(version, os.path.join(servers, "etcd"), "--version"),
        "redis": said(version, os.path.join(servers, "redis-server"), "--version"),
        "python": platform.python_version(),
        "redis_py": said(version, "dpkg-query", "-W", "python3-redis"),
        "hiredis": said(version, "dpkg-query", "-W", "python3-hiredis"),
    }
