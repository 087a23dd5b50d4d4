"""Token and CA files as people save them. Each works, or is refused by its name."""
import concurrent.futures
import re
import textwrap

import pytest

from harness import check
from http_examples import needs
from test_first_day import CLIENTS, HERE, build_go, play, stage

# Every client must accept these.
USUAL_FORMS = {
    "plain": str.encode,
    "bom": lambda text: text.encode("utf-8-sig"),
    "bom-crlf": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "blank-lines": lambda text: f"\n{text}\n\n".encode(),
    "trailing-spaces": lambda text: text.replace("\n", " \n").encode(),
    "no-last-newline": lambda text: text.rstrip().encode(),
}
# A client may refuse these.
ODD_FORMS = {
    "indented": lambda text: textwrap.indent(text, "  ").encode(),
    "tabs": lambda text: textwrap.indent(text, "\t").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "one-line": lambda text: text.replace("\n", " ").encode(),
    "escaped-newlines": lambda text: text.replace("\n", "\\n").encode(),
    "quoted": lambda text: f'"{text.strip()}"\n'.encode(),
    "utf-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "lost-line": lambda text: re.sub(r"(BEGIN.*\n.*\n).*\n", r"\1", text).encode(),
    "cut-short": lambda text: text[:-100].encode(),
}


def saved_files(folder):
    """Yields the form, the path and the callers' settings of each file that it writes."""
    token = (folder / "app.token").read_text()
    root = token.partition("\n")[2]
    for form, save in (USUAL_FORMS | ODD_FORMS).items():
        token_file, ca_file = folder / f"{form}.token", folder / f"{form}.pem"
        token_file.write_bytes(save(token))
        ca_file.write_bytes(save(root))
        yield form, token_file, {"token": str(token_file)}
        yield form, ca_file, {"ca": str(ca_file),
                              "socket": f"tenure://{{api}}?token_file={{token}}&ca_file={ca_file}"}


@pytest.mark.own_core
@pytest.mark.timeout(300)  # Without a cache, Go compiles its standard library.
def case_saved_token_and_ca_files():
    needs("node", "ip", "unshare")
    with stage() as places, concurrent.futures.ThreadPoolExecutor(len(CLIENTS)) as pool:
        build_go(HERE / "go_caller", places["folder"] / "go_caller")
        failures = []
        for form, path, settings in saved_files(places["folder"]):
            results = pool.map(lambda client: play(client, settings, places), CLIENTS)
            for client, (code, said) in zip(CLIENTS, results):
                print(f"{path.name}, {client}: exit {code}: {said}")
                # Node.js is given the CA's text, not its path.
                name = "the option ca" if client == "node" and "ca" in settings else path.name
                is_refused = name in said and "another cluster" not in said
                if code != 0 and (form in USUAL_FORMS or not is_refused):
                    failures.append(f"{path.name}, {client}: {said}")
        check(not failures, "\n".join(failures))
