"""The README and the manual work as written: see console.py for how their blocks are run."""
import contextlib
import importlib.util
import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from console import ROOT, SAVED_FILE, Reader, Shell, steps_of
from harness import Skip, check, wait_until
from hosts import Network
from manual_pages import checkout, follow_tour, temporary_folder

# A host gets these for itself, so that the pages can use the default paths.
PRIVATE = ("/etc", "/var/lib", "/var/log", "/run")
# A block of code in Markdown: between fences, or indented after an empty line.
BLOCK = re.compile(r"^ *(?P<fence>```|~~~)(?P<language>[^\n]*)\n(?P<body>.*?)^ *(?P=fence)"
                   r"|(?<=\n\n) {4}[^\n]*", re.MULTILINE | re.DOTALL)
SOURCES = ("client", "deploy", "docs", "fsm", "node", "raft", "tests")
MODULE = re.compile(r"(?:uvicorn|gunicorn|celery -A) (\w+)")
TEARDOWN = "Teardown and adoption"  # the section of gateways.md that needs no Docker


def blocks_not_run(text, fresh):
    """The first lines of the blocks that no test runs.

    A Reader runs `console` blocks, and the saved files that their commands name, also as a module.
    `fresh` maps a heading to the number of commands that tests/fresh/run takes from its first `sh`
    block. cluster/recipes_cron runs the `crontab` blocks.
    """
    commands = " ".join(step.command for step in steps_of(text.splitlines()))
    named = commands.split() + [f"{module}.py" for module in MODULE.findall(commands)]
    missed, fresh = [], dict(fresh)
    for block in BLOCK.finditer(text):
        heading = ["", *re.findall(r"^###? (.*)", text[:block.start()], re.MULTILINE)][-1]
        saved = SAVED_FILE.match(block[0])
        if block["language"] in ("console", "crontab") or (saved and saved[2] in named):
            continue
        if block["language"] != "sh" or fresh.pop(heading, None) != block["body"].count("\n"):
            missed.append(block[0].strip().splitlines()[:2])
    return missed


@pytest.mark.quick
@pytest.mark.slow
def case_readme():
    """The README works, and neither it nor the recipes have a block that no test runs."""
    for page, fresh in (("README.md", {"Try it": 2}), ("docs/recipes.md", {})):
        missed = blocks_not_run(pathlib.Path(ROOT, page).read_text("utf-8"), fresh)
        check(not missed, f"no test runs these blocks of {page}: {missed}")
    return f"{follow_tour('README.md', 'build/tour')} commands"


def case_manual_getting_started():
    return f"{follow_tour('docs/getting-started.md', 'tenure-dev')} commands"


def case_manual_concepts():
    with checkout("tenure-dev") as shell:
        reader = Reader({"$": shell})
        reader.follow("docs/getting-started.md", wanted="Start a cluster".__eq__)
        return f"{reader.follow('docs/concepts.md')} commands"


def case_manual_teardown():
    with checkout("build/teardown") as shell:
        count = Reader({"$": shell}).follow("docs/gateways.md", wanted=TEARDOWN.__eq__)
    return f"{count} commands"


def case_manual_hold():
    return f"{follow_tour('docs/hold.md', 'build/hold')} commands"


def case_manual_cli():
    return f"{follow_tour('docs/cli.md', 'build/cli')} commands"


def sandboxes_of_tour():
    return subprocess.check_output(["docker", "ps", "-aq", "--filter=label=tenure.pool=tour"],
                                   text=True).split()


@pytest.mark.engine
@pytest.mark.timeout(600)
def case_manual_gateways():
    """The gateways have a network of their own, since the page uses fixed ports."""
    if not importlib.util.find_spec("uvicorn"):
        raise Skip("no uvicorn; `scripts/setup --all` installs it")
    if subprocess.run([f"{ROOT}/tests/container/base", "debian:trixie-slim"]).returncode != 0:
        raise Skip("there is no engine, or no image of Debian")
    if sandboxes_of_tour():
        raise Skip("the page's sandboxes are there already")
    page = pathlib.Path(ROOT, "docs/gateways.md").read_text("utf-8")
    check("need the same container engine or" in page, "the page lets each host have an engine")
    try:
        with Network(2) as network, checkout("none", network.on(0)) as shell:
            shell.run(f"PATH=$PATH:{os.path.dirname(shutil.which('docker'))}")
            count = Reader({"$": shell}).follow("docs/gateways.md", wanted=TEARDOWN.__ne__)
            return f"{count} commands"
    finally:
        for sandbox in sandboxes_of_tour():
            subprocess.run(["docker", "rm", "-f", sandbox], capture_output=True)


def anchors_of(page):
    headings = re.findall(r"^#+ (.*)", BLOCK.sub("", page.read_text("utf-8")), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def case_manual_links():
    """The index has every page, and each link leads to a file and a heading that exist."""
    root = pathlib.Path(ROOT).resolve()
    index = root / "docs/README.md"
    faults = [f"the index lacks {page.name}" for page in root.glob("docs/*.md")
              if page != index and f"({page.name})" not in index.read_text("utf-8")]
    for page in (*root.glob("*.md"), *(page for folder in SOURCES
                                       for page in root.glob(f"{folder}/**/*.md")
                                       if "node_modules" not in page.parts)):
        prose = BLOCK.sub("", page.read_text("utf-8"))
        for path, anchor in re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", prose):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors_of(target)):
                faults.append(f"{page.relative_to(root)} links to {path}#{anchor}")
    check(not faults, "\n".join(faults))


def install_package(etc):
    """What the package leaves in /etc. Its user is root here, who can read the build anywhere."""
    (etc / "passwd").write_text("tenure:x:0:0::/:/bin/sh\n")
    (etc / "group").write_text("tenure:x:0:\n")
    (etc / "tenure").mkdir()
    shutil.copy(f"{ROOT}/deploy/debian/tenured.conf", etc / "tenure")
    shutil.copy("/etc/ld.so.cache", etc)


@contextlib.contextmanager
def formed_by_hand(count):
    """A reader at hosts node1, node2, ... who has formed the cluster of deploying.md."""
    path = f"{os.environ['TENURE_BUILD']}:{ROOT}/tests/cluster/support/service:{os.defpath}"
    with Network(count) as network, temporary_folder() as folder, contextlib.ExitStack() as stack:
        shells = {}
        for host in range(count):
            home = f"{folder}/node{host + 1}"
            for private in PRIVATE:
                os.makedirs(home + private)
            install_package(pathlib.Path(home, "etc"))
            mounts = "".join(f'mount --bind "$0{private}" {private} && ' for private in PRIVATE)
            prefix = [*network.on(host), "unshare", "--mount", "--",
                      "sh", "-c", mounts + 'exec "$@"', home]
            shells[f"node{host + 1}#"] = shell = Shell(prefix, home, path)
            stack.callback(shell.close)
            started = shell.run("systemctl start tenured")
            check(started == (0, []), f"the service does not start: {started}")
        reader = Reader(shells)
        reader.follow("docs/deploying.md")
        yield reader


def ask(reader, host, command):
    code, output = reader.shells[f"{host}#"].run(f"tenure {command} --json")
    check(code == 0, f"`tenure {command}` on {host} exits with {code}: {output}")
    return json.loads(output[-1])


def lose(reader, *hosts):
    for host in hosts:
        reader.shells[f"{host}#"].run(
            "kill -9 $(cat /run/tenured.pid); systemctl stop tenured; rm -r /var/lib/tenure")


def check_voters(reader, names):
    def voters():
        return [member["name"] for member in ask(reader, names[0], "cluster members")["members"]
                if (member["role"], member["state"]) == ("voter", "up")]
    wait_until(lambda: sorted(voters()) == names, f"the voters are {names}")


def leases(reader, host):
    return [(lease["key"], lease["owner"], lease["token"])
            for lease in ask(reader, host, "list")["leases"]]


@pytest.mark.timeout(180)
def case_manual_replacing():
    """A dead node is replaced, and the lease of deploying.md stays."""
    with formed_by_hand(4) as reader:
        held = leases(reader, "node1")
        lose(reader, "node3")
        count = reader.follow("docs/replacing-a-node.md")
        check_voters(reader, ["node1", "node2", "node4"])
        check(held and leases(reader, "node4") == held, f"{held} is not kept")
    return f"{count} commands"


@pytest.mark.timeout(180)
def case_manual_backup():
    """A restore and a recovery keep the leases, and both end with three voters."""
    everybody, held = ["node1", "node2", "node3"], []

    def lose_quorum():
        check_voters(reader, everybody)
        check(leases(reader, "node1"), "no lease has survived the restore")
        ask(reader, "node2", "claim box-1 --owner gateway-a --ttl 10m")
        held.extend(leases(reader, "node2"))
        lose(reader, "node1", "node3")

    with formed_by_hand(3) as reader:
        count = reader.follow("docs/backup.md", {"Recover from a lost quorum": lose_quorum})
        check_voters(reader, everybody)
        check(held and leases(reader, "node3") == held, f"{held} is not kept")
    return f"{count} commands"


@pytest.mark.timeout(180)
def case_manual_keep_one_side():
    """A mistaken recovery is undone. The old lease stays, and the first token is the largest."""
    def take(host, key):
        return ask(reader, host, f"take {key} --owner gateway-a --ttl 10m")["outcomes"][0]["token"]

    def is_stopped(host):
        return reader.shells[f"{host}#"].run("test -e /var/lib/tenure/superseded")[0] == 0

    with formed_by_hand(3) as reader:
        held = leases(reader, "node1")
        reader.shells["node3#"].run("systemctl stop tenured; tenure cluster recover --yes-i-know "
                                    "--wait-for-holders 0s --force; systemctl start tenured")
        stray = take("node3", "stray")
        wait_until(lambda: is_stopped("node1") and is_stopped("node2"), "the others stop")
        count = reader.follow("docs/disasters.md", wanted="Keep one side".__eq__)
        first = take("node2", "first")
        check(first > stray, f"the token {first} follows {stray}")
        check(held and {*held} <= {*leases(reader, "node2")}, f"{held} is not kept")
    return f"{count} commands"


def prepare_to_shut_out(reader):
    """Adds the standby, with a network port, and sets the page's variables to the tokens' ids."""
    node1 = reader.shells["node1#"]
    known, = ask(reader, "node1", "cluster invites")["invites"]  # node3 has joined with it
    token = node1.run("tenure cluster invite")[1][0]
    joined = reader.shells["node4#"].run(
        """echo 'name = "node4"; advertise = "10.77.0.4:7420"; api = "10.77.0.4:7422";"""
        """ join_file = "/etc/tenure/join-token"' >> /etc/tenure/tenured.conf;"""
        f" (umask 077; echo {token} > /etc/tenure/join-token); systemctl restart tenured")
    check(joined == (0, []), f"node4 does not start: {joined}")
    wait_until(lambda: ("node4", "standby") in [
        (member["name"], member["role"])
        for member in ask(reader, "node1", "cluster members")["members"]], "node4 is a standby")
    ask(reader, "node1", "access grant workers lock default")
    access_id = ask(reader, "node1", "access token workers workers.token")["token_id"]
    ask(reader, "node1", "cluster invite --ephemeral")
    ephemeral, = (row for row in ask(reader, "node1", "cluster invites")["invites"]
                  if row["ephemeral"])
    node1.run(f"cp workers.token old.token; OLD_ACCESS_ID={access_id}; "
              f"KNOWN_ID={known['invite_id']}; OLD_EPHEMERAL_ID={ephemeral['invite_id']}")


@pytest.mark.timeout(180)
def case_manual_shut_out():
    """The lease of deploying.md stays, and only the new token file is of use."""
    def read_with(file):
        return reader.shells["node1#"].run(
            f"tenure owner report --socket 'tenure://10.77.0.4?token_file={file}'")

    with formed_by_hand(4) as reader:
        prepare_to_shut_out(reader)
        wait_until(lambda: read_with("old.token")[0] == 0, "the old file works at first")
        held = leases(reader, "node1")
        lose(reader, "node3")
        count = reader.follow("docs/security.md")
        check_voters(reader, ["node1", "node2", "node4"])
        check(held and leases(reader, "node4") == held, f"{held} is not kept")
        new, old = read_with("workers.token"), read_with("old.token")
        check(new[0] == 0, f"with the new file: {new}")
        check(old[0] != 0 and "is not trusted" in old[1][0], f"with the old file: {old}")
    return f"{count} commands"
