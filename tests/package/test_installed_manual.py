"""The manual as `cmake --install` leaves it. The packages' tests use check_manual too."""
import json
import os
import pathlib
import re
import subprocess
import sys

import pytest

from harness import Cluster, check
from test_debian import run
from test_unit import ROOT

FILES = ("CHANGELOG.md", "SECURITY.md", "docker-compose.yml", "deploy/prometheus/alerts.yml",
         "deploy/prometheus/prometheus.yml", "deploy/grafana/tenure.json",
         "deploy/helm/tenure/templates/voters.yaml", "deploy/kubernetes/redis/service.yaml",
         "deploy/compose/gateways/app.py", "client/python/examples/lock.py",
         "client/python/examples/stream.py", "client/examples/http/Lock.java",
         "client/go/kubelock/README.md", "client/node/README.md")
SCRIPTS = ("deploy/kubernetes/restart", "deploy/compose/gateways/rollout",
           "client/examples/http/lock.sh")
CODE = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
# A function that adds fields to the status or to the members, outside the files status*.c.
REPORTER = re.compile(r"^void \w+_add_status\(.*?^}", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r'(?:fields_add_\w+\([^,]+, |add_names\(|\[CAUSE_\w+\] = )"(?!tenure_)(\w+)"')


def prose_of(page: pathlib.Path) -> str:
    return CODE.sub("", page.read_text("utf-8"))


def anchors_of(page: pathlib.Path) -> set[str]:
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
            for heading in re.findall(r"^#+ (.*)", prose_of(page), re.MULTILINE)}


def check_manual(manual: pathlib.Path) -> None:
    """It has all that a user needs, and each link leads to a file and a heading within it."""
    pages = [str(path.relative_to(ROOT / "docs")) for path in (ROOT / "docs").rglob("*")]
    faults = [f"there is no {name}" for name in (*pages, *FILES) if not (manual / name).exists()]
    faults += [f"{name} cannot be run" for name in SCRIPTS if not os.access(manual / name, os.X_OK)]
    links = set()
    for page in manual.rglob("*.md"):
        prose = prose_of(page)
        for path, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", prose):
            target = (page.parent / path if path else page).resolve()
            links.add((page.name, target.name))
            if (not target.is_relative_to(manual.resolve()) or not target.exists()
                    or (anchor and anchor not in anchors_of(target))):
                faults.append(f"{page.relative_to(manual)} links to {path}#{anchor}")
        if page.name not in ("design.md", "benchmarks.md"):  # which describe the code
            faults += [f"{page.name} sends a user to {path} in the source"
                       for path in re.findall(r"`([^`]*)` in the source", prose)
                       if not path.startswith(("tests/", "CONTRIBUTING.md"))]
    for link in (("upgrading.md", "CHANGELOG.md"), ("CHANGELOG.md", "upgrading.md")):
        if link not in links:
            faults.append(f"{link[0]} has no link to {link[1]}")
    check(not faults, "\n".join(faults))


@pytest.fixture
def manual(build: pathlib.Path, tmp_path: pathlib.Path) -> pathlib.Path:
    run("cmake", "--install", build, "--prefix", tmp_path, "--component", "tenure-doc")
    return tmp_path / "share/doc/tenure"


@pytest.mark.quick
def case_installed_links(manual: pathlib.Path) -> None:
    check_manual(manual)


def case_installed_first_lock(manual: pathlib.Path, build: pathlib.Path) -> None:
    """The commands of getting-started.md run, with the installed copy of the README's program."""
    program = manual / "client/python/examples/lock.py"
    page = (manual / "getting-started.md").read_text("utf-8")
    for text in (page, (ROOT / "README.md").read_text("utf-8")):
        check(f"```python\n{program.read_text()}```" in text, "a page has another lock.py")
    *commands, stop = re.findall(r"(?m)^\$ (.*)", page)
    script = "\n".join([f"trap '{stop}' EXIT", *commands])
    script = script.replace("python3 lock.py", f"{sys.executable} -B {program}")
    said = run("env", "-C", manual.parents[2], f"PATH={build}:{os.environ['PATH']}",
               f"PYTHONPATH={ROOT}/client/python", "sh", "-ec", script)
    check(said.count("only one of us runs") == 3, said)


def fields_in_source() -> set[str]:
    """With those that a node reports only with some port, or during some fault."""
    code = [path.read_text() for path in ROOT.glob("node/server/status/status*.c")]
    for path in ROOT.glob("node/**/*.c"):
        code += REPORTER.findall(path.read_text())
    return set(FIELD.findall("".join(code))) - {"has_leader"}  # which only `hello` has


@pytest.mark.quick
def case_installed_fields(manual: pathlib.Path, build: pathlib.Path) -> str:
    """The first column of a table in monitoring.md names each field of `status` and `members`."""
    with Cluster(1, ["--http=127.0.0.1:0"]) as cluster:
        status, members = (json.loads(subprocess.check_output(
            [build / "tenure", command, "--json", "--socket", cluster.nodes[0].socket_path]))
            for command in ("status", "members"))
    of_member = set(members["members"][0])
    reported = {re.sub(r"^(warning|note|advice)_.*", r"\1_NAME", name) for name in status}
    in_source = fields_in_source()
    unseen = reported - in_source - {"warning_NAME", "note_NAME", "advice_NAME"}
    check(not unseen, f"the search of the source misses {unseen}, so it may miss others")
    page = (manual / "monitoring.md").read_text("utf-8")
    for heading, fields in (("Status fields", reported | (in_source - of_member)),
                            ("Members", of_member)):
        section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        named = re.findall(r"`(\w+)`", "".join(re.findall(r"^\|[^|]*", section, re.MULTILINE)))
        check(fields <= set(named), f"'{heading}' lacks {sorted(fields - set(named))}")
    return f"{len(reported | in_source)} fields"
