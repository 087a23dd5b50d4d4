"""docs/recipes.md works as written. A recipe that needs more than a shell has its own case."""
import contextlib
import importlib.util
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess

import pytest

from console import ROOT, SAVED_FILE, Reader
from harness import Cluster, Skip, check, wait_until
from held_commands import Queues, leave
from hosts import Network
from manual_pages import checkout, temporary_folder
from postgres import postgresql
from redis_port import redis_server

PAGE = "docs/recipes.md"
EXAMPLES = "client/python/examples"
ELECTION = "An election from another host"
FENCING = "Fence writes to a database"
FASTAPI = "A FastAPI handler with a limit for each user"
FASTAPI_LOCK = "A FastAPI handler with a lock for each customer"
CELERY = "A Celery task that runs once"
STREAM = "A streamed response"
USE_POSTGRESQL = "export PATH={}:$PATH PGHOST={} PGUSER=postgres PSQL_PAGER="
DJANGO_STREAM = "A streamed response in Django"
DJANGO = "A transaction under a lock"
OWN_CASES = (ELECTION, FENCING, FASTAPI, FASTAPI_LOCK, CELERY, DJANGO)
# A reader that leaves while a write waits for it, so that the generator stands at its `yield`.
STALLED_READER = """
import asyncio, stream
async def main():
    stalled, content = asyncio.Event(), stream.ticks()
    async def send(message):
        if message["type"] == "http.response.body":
            stalled.set()
            await asyncio.Future()
    async def receive():
        await stalled.wait()
        return {"type": "http.disconnect"}
    await stream.LimitedStream("stalled", content)({"type": "http"}, receive, send)
    print("closed" if content.ag_frame is None else "open")
asyncio.run(main())
"""


@pytest.mark.timeout(180)
def case_recipes():
    """Every section that has no case of its own."""
    with checkout("build/recipes") as shell:
        count = Reader({"$": shell}).follow(PAGE, wanted=lambda at: at not in OWN_CASES)
    return f"{count} commands"


def case_recipes_pause_while_jobs_run():
    """The pause begins when the operator queues, although the semaphore still has room."""
    with Cluster(1) as cluster, contextlib.ExitStack() as stack:
        queues = Queues(cluster, cluster.nodes[0], stack)
        job = queues.enter("deploys", "--limit", "3")
        pause = queues.queue("deploys", "--owner", "operator", "--wait", "10m", verb="acquire",
                             command=())
        late = queues.queue("deploys", "--limit", "3")
        check(queues.describe("deploys")["holding"] == 1, "a job has passed the operator")
        for verb in ("claim", "take"):  # the catch: these do not queue
            said = queues.cli(verb, "job", "--owner", "eve", "--permit", "deploys=3")
            check(said[0] == 0, f"{verb} gets no place: {said}")
            queues.cli("release", "job", "--owner", "eve")
        leave(job)
        check("GRANTED" in pause.line(), "the operator does not get the key")
        check(queues.describe("deploys")["waiting"] == 1, "the later job does not wait")
        queues.cli("release", "deploys", "--owner", "operator")
        check(late.line().startswith("in "), "the later job does not run after the pause")


def start_as_cron(command, node, home):
    """Starts a command with the shell, the directory and the few variables that cron gives it."""
    environment = {"PATH": f"{os.environ['TENURE_BUILD']}:{os.defpath}",
                   "TENURE_SOCKET": node.socket_path}
    return subprocess.Popen(["/bin/sh", "-c", command], cwd=home, env=environment, text=True,
                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT)


def cron_script():
    page = pathlib.Path(ROOT, PAGE).read_text("utf-8")
    return next(content for content, name in SAVED_FILE.findall(page) if name == "once.sh")


def mail_of(*jobs):
    return "".join(job.communicate(timeout=60)[0] for job in jobs)


@pytest.mark.parametrize("first_line", ["trap 'echo asked' TERM", "timeout 20 \\"],
                         ids=["trap", "timeout"])
def case_recipes_cron_time_limit(first_line):
    """The recipe's time limit, with shorter times, ends all of a hanging job before the next."""
    with Cluster(1) as cluster, temporary_folder() as home:
        pathlib.Path(home, "once.sh").write_text(cron_script().replace("-k 1m", "-k 1s"))
        script = pathlib.Path(home, "sync.sh")
        script.write_text(f"#!/bin/sh\n{first_line}\n"
                          "sh -c 'trap : TERM; for _ in $(seq 200); do echo on; sleep 0.1; done'\n")
        script.chmod(0o755)
        both = ("sh once.sh sync 5m 1s sync --ttl 3s --wait 0s -- ./sync.sh; "
                "tenure hold sync --quiet -- sh -c 'echo next; sleep 0.5'")
        mail = mail_of(start_as_cron(both, cluster.nodes[0], home)).splitlines()
        check(0 < mail.count("on") < 200 and "on" not in mail[mail.index("next"):], f"{mail}")
        check(any(line.startswith("timeout: sending") for line in mail), f"no cause in {mail}")


def case_recipes_cron():
    """Of three hosts one runs each job, runs do not overlap, and only a failure causes mail."""
    text = pathlib.Path(ROOT, PAGE).read_text("utf-8")
    crontab = "".join(re.findall(r"```crontab\n(.*?)```", text, re.DOTALL))
    check("%" not in crontab, "cron turns % into a new line")
    sync, backup = re.findall(r"^(?:[\d*/]+ ){5}(.*)", crontab, re.MULTILINE)
    with Cluster(3) as cluster, temporary_folder() as home:
        runs = pathlib.Path(home, "runs")
        runs.touch()
        pathlib.Path(home, "once.sh").write_text(cron_script())
        for name, rest in (("backup", ""), ("sync", "until [ -e synced ]; do sleep 0.05; done")):
            script = pathlib.Path(home, f"{name}.sh")
            script.write_text(f"#!/bin/sh\necho {name} >>runs\n{rest}\n")
            script.chmod(0o755)

        def fire(command):
            return [start_as_cron(command, node, home) for node in cluster.nodes]

        def end_turn(job):
            """Makes the job's next run due."""
            with cluster.leader().api() as api:
                api.result("take", key=f"{job}/turn", owner="test", ttl_ms=60_000)
                api.result("release", key=f"{job}/turn", owner="test")

        def remains_one(jobs):
            return sum(job.poll() is None for job in jobs) == 1

        syncs = fire(sync)
        wait_until(lambda: runs.read_text() and remains_one(syncs), "only one host still syncs")
        end_turn("sync")
        mail = mail_of(*fire(sync))  # skipped, since the first run still lasts
        backups = fire(backup)
        with cluster.leader().api() as api:
            wait_until(lambda: api.result("describe", key="data")["waiting"] == 1 and
                       remains_one(backups), "one backup waits for the sync")
        check(runs.read_text() == "sync\n", f"during the sync, these ran: {runs.read_text()}")
        pathlib.Path(home, "synced").touch()
        mail += mail_of(*syncs, *backups) + mail_of(*fire(backup))
        check(runs.read_text() == "sync\nbackup\n", f"these jobs ran: {runs.read_text()}")
        check(not mail, f"cron would mail: {mail}")

        runs.unlink()
        pathlib.Path(home, "sync.sh").unlink()
        end_turn("sync")
        check("cannot run" in mail_of(*fire(sync)), "a missing script causes no mail")

        end_turn("backup")
        for node in cluster.nodes[1:]:
            node.kill()
        for job in fire(backup):
            mail = mail_of(job)
            check(re.search("(?s)(UNAVAILABLE|UNKNOWN).*backup did not start", mail),
                  f"in an outage, cron mails: {mail}")
        check(not runs.exists(), "a job ran without a quorum")


def require_modules(*names):
    for name in names:
        if not importlib.util.find_spec(name):
            raise Skip(f"no {name}; `scripts/setup --all` installs it")


def follow(shell, section):
    """Starts the page's node, and runs one section of the page or of the examples' README."""
    reader = Reader({"$": shell})
    count = reader.follow(PAGE, wanted=lambda at: at in ("", section))
    if section not in OWN_CASES:
        shutil.copytree(f"{ROOT}/{EXAMPLES}", shell.folder, dirs_exist_ok=True)
        count += reader.follow(f"{EXAMPLES}/README.md", wanted=lambda at: at == section)
    return count


@pytest.mark.timeout(180)
@pytest.mark.parametrize("section", [FASTAPI, FASTAPI_LOCK, STREAM],
                         ids=["handler", "lock", "stream"])
def case_recipes_fastapi(section):
    """The server has a network of its own, since the page uses a fixed port."""
    require_modules("fastapi", "uvicorn")
    with Network(2) as network, checkout("build/recipes", network.on(0)) as shell:
        count = follow(shell, section)
        if section == STREAM:
            said = shell.run(f"python3 -c {shlex.quote(STALLED_READER)}")
            check(said == (0, ["closed"]), f"the generator stays open: {said}")
    return f"{count} commands"


@pytest.mark.timeout(180)
def case_recipes_django_stream():
    """The last reader waits for less than the TTL, so only a release can let it in."""
    require_modules("django", "gunicorn")
    with Network(2) as network, checkout("build/recipes", network.on(0)) as shell:
        count = follow(shell, DJANGO_STREAM)
        said = shell.run("python3 -c 'import feed, django.test as test; "
                         "print(feed.feed(test.RequestFactory().head(\"/\"), \"eve\"))'")
        check("status_code=405" in str(said), f"HEAD takes a place: {said}")
    return f"{count} commands"


@pytest.mark.timeout(180)
def case_recipes_celery():
    require_modules("celery", "redis")
    with redis_server() as port, checkout("build/recipes") as shell:
        shell.run(f"export REDIS_URL=redis://127.0.0.1:{port}")
        count = follow(shell, CELERY)
    return f"{count} commands"


@pytest.mark.quick
@pytest.mark.slow
@pytest.mark.timeout(180)
def case_recipes_election():
    with Network(2) as network, checkout("build/shared", network.on(0)) as first, \
            checkout("build/shared", network.on(1)) as second:
        os.symlink(f"{first.folder}/build/shared/client.token", f"{second.folder}/client.token")
        reader = Reader({"host1$": first, "host2$": second})
        return f"{reader.follow(PAGE, wanted=lambda at: at == ELECTION)} commands"


@pytest.mark.timeout(180)
def case_recipes_fencing():
    """The page's last command shows that the stale holder's write was refused."""
    with postgresql() as server, checkout("build/recipes") as shell:
        shell.run(USE_POSTGRESQL.format(*server))
        count = follow(shell, FENCING)
        stored = shell.run('psql -Atc "SELECT body FROM reports"')
        check(stored == (0, ["fresh"]), f"the row has {stored}")
    return f"{count} commands"


# Each holder loses its lock as soon as it has it, so that only the fence protects the row.
DEPOSITS_WITH_LOST_LOCKS = """
import concurrent.futures, contextlib, random, time
import bank
real_lock = bank.client.lock

@contextlib.contextmanager
def lost_lock(key, **options):
    with real_lock(key, **options) as lease:
        bank.client.take(key, owner="rival", ttl_ms=10)
        time.sleep(random.random() / 5)
        yield lease

bank.client.lock = lost_lock
bank.models.signals.pre_save.connect(lambda **_: time.sleep(0.05), weak=False)
before = bank.Account.objects.get().balance
with concurrent.futures.ThreadPoolExecutor(8) as pool:
    statuses = list(pool.map(lambda _: bank.deposit(None, 1).status_code, range(60)))
added = bank.Account.objects.get().balance - before
assert added == statuses.count(200) and set(statuses) == {200, 503}, (added, statuses)
"""


@pytest.mark.timeout(180)
def case_recipes_django():
    """No deposit is lost, even if every lock is. The SQL of concepts.md runs on the same table."""
    require_modules("django", "psycopg2", "gunicorn")
    with postgresql() as server, Network(2) as network, \
            checkout("build/recipes", network.on(0)) as shell:
        shell.run(USE_POSTGRESQL.format(*server))
        follow(shell, DJANGO)
        stored = shell.run('psql -Atc "SELECT balance FROM accounts"')
        check(stored == (0, ["60"]), f"60 deposits have left {stored}")
        pathlib.Path(shell.folder, "lost.py").write_text(DEPOSITS_WITH_LOST_LOCKS)
        code, said = shell.run("python3 lost.py")
        check(code == 0, f"with lost locks: {said[-5:]}")
        concepts = pathlib.Path(ROOT, "docs/concepts.md").read_text("utf-8")
        sql = re.search(r"```sql\n(.*?)```", concepts, re.DOTALL)[1]
        pathlib.Path(shell.folder, "bob.sql").write_text(sql)
        _, said = shell.run('psql -At -c "UPDATE accounts SET balance=100, fence=41" -f bob.sql')
        check(said[1:] == ["BEGIN", "UPDATE 1", "100", "UPDATE 1", "COMMIT"], f"Bob got {said}")


@pytest.mark.quick
@pytest.mark.timeout(180)
@pytest.mark.slow
def case_dev_remote():
    """`cluster dev --remote` refuses what cannot work, and keeps its URL and token on a restart."""
    with Network(2) as network, checkout("dev", network.on(0)) as shell:
        def expect(arguments, code, words):
            got, lines = shell.run(f"tenure {arguments}")
            check(got == code and words in "\n".join(lines), f"{arguments}: {got}, {lines}")
            return lines

        start, stop = "cluster dev 1 --dir dev", "cluster dev --stop --dir dev"
        for ip in ("10.77.0.9", "0.0.0.0", "host1", "10.77.0.1:7422", "''"):
            expect(f"{start} --remote {ip}", 2, "--remote")
        expect(f"{start} --remote 10.77.0.1 --no-tls", 2, "--no-tls")
        check(not os.path.exists(f"{shell.folder}/dev"), "a refused command has left files")
        expect(f"{start} --api", 0, "network ports: 127.0.0.1:")
        expect(f"{start} --remote 10.77.0.1", 3, "use --stop first")
        for _ in range(2):
            expect(stop, 0, "stopped 1")
            expect(f"{start} --remote 10.77.0.1", 0, "tenure://10.77.0.1:7422?")
            expect("take job --namespace any --deadline 1m "
                   "--socket 'tenure://10.77.0.1?token_file=dev/client.token'", 0, "GRANTED")
        policy = json.loads(expect("access show --json --socket dev/1/api.sock", 0, "dev")[0])
        check([row["kind"] for row in policy["policy"]].count("token") == 1, f"{policy}")
        check(os.stat(f"{shell.folder}/dev/client.token").st_mode & 0o777 == 0o600, "not secret")
        if shutil.which("git", path=os.defpath):
            shell.run("git init")
            added = shell.run("git ls-files -o --exclude-standard dev | cat")
            check(added == (0, ["dev/.gitignore"]), f"git would add {added}")


def case_dev_remote_beside_a_gitignore():
    """The user's .gitignore stays as it is, and the command warns of each secret that it omits."""
    with Network(2) as network, checkout(".", network.on(0)) as shell:
        for path, text, exposed in (
            (".gitignore", "*.o\n# client.token\n", ["client.token"]),
            (".gitignore", "*.token\n!client.token\n", ["client.token"]),
            (".gitignore", "*.o\n/client.token", []),
            (".gitignore", "**/*.token\r\n*.o\r\n", []),
            ("1/.gitignore", "*.o\n", ["data"]),
        ):
            file = pathlib.Path(shell.folder, path)
            file.write_bytes(text.encode())
            code, lines = shell.run("tenure cluster dev 1 --dir . --remote 10.77.0.1")
            warned = re.findall(r"git may add the secret (\S+);", "\n".join(lines))
            check((code, warned) == (0, exposed), f"with {text!r} in {path}: {code}, {lines}")
            check(file.read_bytes() == text.encode(), f"{path} has changed")
