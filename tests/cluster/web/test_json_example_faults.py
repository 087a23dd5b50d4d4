"""Each example must notice a `take` just before its work ends, and outlast a missing token file."""
import contextlib
import os
import pathlib
import shutil

import pytest

from harness import check, wait_until
from http_examples import EXAMPLES, Example, build_go_example, needs
from http_failover import await_renewals, cluster_with_http_ports


@contextlib.contextmanager
def example_bed(language):
    """Yields a cluster, the token file, and a function that starts the example with a lock."""
    needs(*{"java": ["javac"], "go": [], "curl": ["curl", "jq"]}[language])
    with cluster_with_http_ports(1) as (cluster, urls):
        token_file = cluster.token_file()
        command = {"java": ["java", f"{EXAMPLES}/Lock.java"],
                   "go": [f"{cluster.folder}/lock", "lock"],
                   "curl": [f"{EXAMPLES}/lock.sh", "lock"]}[language]
        if language == "go":
            build_go_example(command[0])
        environment = {
            "PATH": f"{cluster.folder}:{os.environ['PATH']}", "TENURE_HTTP": urls[0],
            **dict.fromkeys(("TENURE_TOKEN_FILE", "SSL_CERT_FILE", "CURL_CA_BUNDLE"), token_file)}
        yield cluster, token_file, lambda *words: Example(cluster, [*command, *words], environment)


@pytest.mark.parametrize("language, seconds", [("java", "1"), ("go", "0.9")])
def case_example_taken_late(language, seconds):
    """The work ends before the first renewal is due."""
    with example_bed(language) as (cluster, _, start), cluster.nodes[0].api() as api:
        for key in "abcde":  # on a busy machine the take may miss the work
            api.take(key, owner="peer", ttl_ms=600000)
            with start(key, seconds) as holder:
                # Java's first request is slow, which would make a renewal due. The next one wins.
                wait_until(lambda key=key: api.result("describe", key=key)["waiting"], "a wait", 60)
                api.take(key, owner="peer", ttl_ms=3500)
                holder.token()
                api.take(key, owner="peer", ttl_ms=60000)
                if holder.works():
                    check(holder.process.wait(30) == 1, "the loss is not reported")
                    return
        check(False, "no take came during the work")


def case_example_taken_late_curl():
    """A wrapper of curl takes the key and ends the work before it returns a renewal's reply."""
    with example_bed("curl") as (cluster, _, start):
        curl, taken = pathlib.Path(cluster.folder, "curl"), f"{cluster.folder}/taken"
        curl.write_text(f"""#!/bin/bash
            {shutil.which("curl")} "$@"
            [[ $* == */v1/renew* ]] || exit 0
            {cluster.program("tenure")} take k --ttl 1m --socket {cluster.nodes[0].socket_path} >&2
            touch {taken}; sleep 0.5""", "utf-8")
        curl.chmod(0o700)
        with start("k", "sh", "-c", f"until [ -e {taken} ]; do sleep 0.05; done") as holder:
            check(holder.process.wait(30) == 75, "the loss is not reported")


@pytest.mark.parametrize("language", ["java", "go", "curl"])
def case_example_without_token_file(language):
    work = ["sh", "-c", "echo started $TENURE_TOKEN $$; exec sleep 600"]
    with example_bed(language) as (cluster, token_file, start), \
            start("k", *(work if language == "curl" else ["600"])) as holder:
        token = holder.token()
        for spoil in (os.remove, pathlib.Path.touch):
            spoil(pathlib.Path(token_file))
            check(await_renewals(cluster.nodes[0], 1) == {token} and holder.works(), "it is lost")
