#!/usr/bin/env -S /bin/sh -c 'exec "${0%/*}/../../scripts/python" "$0" "$@"'
"""Checks that help, completion and manual pages know what the programs accept.

Usage: test_manual.py BUILD_DIRECTORY [--update]

It walks the commands that `tenure --help` and the help of each group list. --update first rewrites
the parts of tenure.1, completion.sh and docs/commands.md that are generated from the command table.
"""
import argparse
import functools
import os
import re
import shutil
import subprocess
import sys

from commands_page import commands_page

CLIENT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "client")
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*")
# Of every command.
COMMON = {"--socket": "value", "--deadline": "value", "--json": "flag", "--help": "flag"}


@functools.cache
def output(*command):
    """What the command prints; it has to succeed."""
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def commands(tenure, group=""):
    """Each command in the help of a group, with the options in its own help."""
    found = {}
    listing = output(tenure, *group.split(), "--help").split("Example:")[0]
    for word in re.findall(r"^  ([a-z][a-z-]*) +[A-Z]", listing, re.MULTILINE):
        words = f"{group} {word}".strip()
        text = output(tenure, "help", *words.split())
        if "\nCommands:\n" in text:
            found |= commands(tenure, words)
        else:
            found[words] = set(re.findall(r"^  (?:-., )?(--[a-z-]+)", text, re.MULTILINE))
    return found


def check_help(tenure, known):
    """Yields what is wrong with the help of each command."""
    for words in known:
        text = output(tenure, "help", *words.split())
        if any(output(tenure, *words.split(), flag) != text for flag in ("-h", "--help")):
            yield f"`{words}`: -h, --help and help differ"
        if not text.startswith(f"Usage: tenure {words} ") or "\nExit codes:\n" not in text:
            yield f"`{words}` has no help of its own"
        if max(map(len, text.splitlines())) > 80:
            yield f"`{words}`: the help is wider than 80 columns"
        examples = re.findall(rf"^  (tenure {words}(?: [^<>|\n]*)?)(?:$|[<>|])", text, re.MULTILINE)
        if not examples:
            yield f"`{words}` has no example"
        for example in examples:  # with --help its options are parsed, and nothing is run
            output(tenure, "--help", *example.split()[1:])


def check_generated(tenure, known, update):
    """Yields the files whose generated part is not what the command table gives."""
    helps = {words: output(tenure, "help", *words.split()) for words in known}
    for name, wanted in (("man/tenure.1", output(tenure, "help", "--man")),
                         ("completion.sh", output(tenure, "help", "--completion")),
                         ("../docs/commands.md", commands_page(helps))):
        with open(os.path.join(CLIENT, name), encoding="utf-8") as file:
            parts = re.fullmatch(r"(.*BEGIN generated[^\n]*\n)(.*?)([^\n]*END generated.*)",
                                 file.read(), re.DOTALL)
        if update:
            with open(os.path.join(CLIENT, name), "w", encoding="utf-8") as file:
                file.write(parts[1] + wanted + parts[3])
        elif parts[2] != wanted:
            yield f"{name} differs from the command table: run this test with --update"


def check_zsh(known):
    """Yields the commands that zsh, if it is there, completes otherwise than bash."""
    script = 'source <(sed "/^if /,\\$d" "$0"); for words; do _tenure_words "$words"; done'
    if shutil.which("zsh"):
        lines = output("zsh", "-fc", script, os.path.join(CLIENT, "completion.sh"), *known)
        for words, line in zip(known, lines.splitlines(), strict=True):
            if line.split() != completed(words):
                yield f"zsh and bash do not agree about `{words}`"


@functools.cache
def completed(words):
    """What completion offers behind these words; None: it knows no such command."""
    script = os.path.join(CLIENT, "completion.sh")
    ran = subprocess.run(["bash", "-c", '. "$0" && _tenure_words "$1"', script, words],
                         capture_output=True, text=True, check=False)
    return ran.stdout.split() if ran.returncode == 0 else None


def page(name):
    """A manual page as plain text, more or less."""
    with open(os.path.join(CLIENT, "man", name), encoding="utf-8") as file:
        text = re.sub(r"\\f[A-Z]", "", file.read())
    return text.replace("\\-", "-")


def answer(tenure, words, option):
    """What the program says of an option: "refused", "value" or "flag"."""
    # Either ending makes the line invalid, so that nothing runs.
    ending = ["--voters=0", "--", "true"] if words == "run" else [option + "="]
    said = subprocess.run([tenure, *words.split(), option + "=", *ending],
                          capture_output=True, text=True, check=False).stderr
    if "not an option" in said or "unknown" in said:
        return "refused"
    return "flag" if "takes no value" in said else "value"


def check_completion(tenure, known):
    """Yields what completion offers and the program does not accept, or the other way round."""
    offered = {word for word in completed("") if not word.startswith("-")} - {"help"}
    offered |= {f"{word} {second}" for word in offered for second in completed(word)
                if re.match("[a-z]", second)}
    offered -= {words.split()[0] for words in known if " " in words}
    for words in sorted(offered ^ set(known)):
        yield f"completion and --help do not agree about `{words}`"
    for words in sorted(offered & set(known)):
        own = {word.split("=")[0]: "value" if "=" in word else "flag"
               for word in completed(words) if word.startswith("-")}
        for option in sorted((known[words] | {"--namespace", "--owner"} | set(own)) - set(COMMON)):
            said = answer(tenure, words, option)
            if said != own.get(option, "refused"):
                yield f"`{words} {option}`: {said}, to completion {own.get(option, 'refused')}"
    for option, kind in COMMON.items():
        if answer(tenure, "status", option) != kind:
            yield f"`status {option}` is not what completion says"


def check_pages(build, known, shared):
    """Yields what is missing in the manual pages."""
    text = page("tenure.1")
    for words in known:
        if not re.search(rf"^\.B {words}(?![\w-])", text, re.MULTILINE):
            yield f"tenure(1) lacks the command `{words}`"
    options = shared.union(COMMON, *known.values())
    options |= {word.split("=")[0] for words in known for word in completed(words) or ()
                if word.startswith("-")}
    for option in sorted(options - set(OPTION.findall(text))):
        yield f"tenure(1) lacks the option {option}"
    if os.access(f"{build}/tenured", os.X_OK):
        there = set(OPTION.findall(page("tenured.8")))
        for option in sorted(there ^ set(OPTION.findall(output(f"{build}/tenured", "--help")))):
            yield f"tenured(8) and --help do not agree about {option}"


def check_functions(manual, headers):
    """Yields where a page of the library differs from its headers."""
    declared, source = set(), ""
    for name in headers:
        with open(os.path.join(CLIENT, name), encoding="utf-8") as file:
            source += (whole := file.read())
        text = re.sub(r"/\*.*?\*/", "", whole, flags=re.DOTALL)
        declared |= set(re.findall(r"^TENURE_\w*API [^;#]*?\b(tenure_\w+)\(", text,
                                   re.MULTILINE))
        declared |= {"tenure_" + call for call in re.findall(
            r"^TENURE_(?:PERMIT_)?CALL\((\w+)\);", text, re.MULTILINE)}
        declared |= {"tenure_keeper_" + call for call in re.findall(
            r"^TENURE_KEEPER_(?:PERMIT_)?CALL\((\w+)\);", text, re.MULTILINE)}
    named = set(re.findall(r"\b(tenure_\w+)[ \"]*\(", page(manual)))
    for function in sorted(declared ^ named):
        yield f"{manual} and the headers do not agree about {function}"
    for function in sorted(declared):
        if f"{function}(" not in source:
            yield f"a search of the headers does not find {function}: name it in its comment"


def check_format():
    """Yields what groff has against the pages, if it is there."""
    for name in sorted(os.listdir(os.path.join(CLIENT, "man"))):
        if shutil.which("groff"):
            said = subprocess.run(["groff", "-man", "-ww", "-z", os.path.join(CLIENT, "man", name)],
                                  capture_output=True, text=True, check=False).stderr
            if said:
                yield said


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("build")
    parser.add_argument("--update", action="store_true")
    options = parser.parse_args()
    # The leak check at exit is most of the cost of a short process, and this starts a thousand.
    os.environ["ASAN_OPTIONS"] = "detect_leaks=0"
    tenure = f"{options.build}/tenure"
    known = commands(tenure)
    shared = set().union(*known.values())
    errors = [*check_generated(tenure, known, options.update), *check_help(tenure, known),
              *check_zsh(known),
              *check_completion(tenure, known), *check_pages(options.build, known, shared),
              *check_functions("libtenure.3", ["tenure.h", "tenure_admin.h"]),
              *check_functions("libtenure-node.3", ["../node/tenure_node.h"]), *check_format()]
    print("\n".join(errors + [f"{len(known)} commands, {len(errors)} findings"]))
    sys.exit(1 if errors or not known else 0)


if __name__ == "__main__":
    main()
