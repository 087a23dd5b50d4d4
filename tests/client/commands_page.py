"""Turns the output of `tenure help COMMAND` into the Markdown of docs/commands.md."""
import collections
import re
import textwrap

HELP = re.compile(r"Usage: (?P<usage>[^\n]*)\n\n(?P<about>.*?)\nOptions:\n(?P<options>.*?)"
                  r"\nExample:\n.*", re.DOTALL)
# Only one blank may follow a long option, so a capitalized word is its meaning and not its value.
OPTION = re.compile(r"^  ((?:-., )?--\S+(?: (?![A-Z][a-z])\S+)?)\s+(.*(?:\n   .*)*)", re.MULTILINE)
# The page explains these once, and only names them under each command.
SHARED = ("--owner NAME", "--ttl DURATION", "--permit KEY=LIMIT", "--meta TEXT", "--identity TEXT",
          "--namespace NAME", "--socket FILE", "--deadline DURATION", "--json", "-h, --help")
# Nearly every command has these, so the page does not name them again.
USUAL = ("--socket FILE", "--deadline DURATION", "--json", "-h, --help")


def prose(text):
    """The text on one line, with options as code, and with Markdown's own characters escaped."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"--[a-z][a-z-]*|\$\w+", r"`\g<0>`", re.sub(r"[*<]", r"\\\g<0>", part))
                  for part in parts[::2]]
    return "`".join(parts)


def wrapped(text, indent=""):
    return textwrap.fill(text, 160, subsequent_indent=indent, break_on_hyphens=False)


def table(options):
    rows = [" | ".join(cell.replace("|", r"\|") for cell in (f"`{label}`", prose(meaning)))
            for label, meaning in options]
    return "\n".join(["| Option | Meaning |", "|---|---|", *(f"| {row} |" for row in rows)])


def contents(names):
    """Yields a line of links for each group of commands."""
    groups = collections.defaultdict(list)
    for name in names:
        group, _, word = f"tenure {name}".rpartition(" ")
        groups[group].append(f"[{word}](#{name.replace(' ', '-')})")
    for group, links in groups.items():
        yield wrapped(f"- `{group}`: {', '.join(links)}", "  ")


def section(name, parts, shared):
    """Yields the paragraphs about one command."""
    options = OPTION.findall(parts["options"])
    yield f"## {name}"
    yield f"`{parts['usage']}`"
    yield from (wrapped(prose(paragraph)) for paragraph in parts["about"].split("\n\n"))
    if own := [option for option in options if option not in shared]:
        yield table(own)
    if named := [f"`{label.split()[0]}`" for label, meaning in options
                 if (label, meaning) in shared and label not in USUAL]:
        yield f"Common options: {', '.join(named)}."


def commands_page(helps):
    """`helps` maps each command, such as "cluster init", to its help."""
    parsed = {name: HELP.fullmatch(text) for name, text in helps.items()}
    shared = [option for option in OPTION.findall(parsed["claim"]["options"])
              if option[0] in SHARED]
    paragraphs = ["\n".join(contents(parsed)), "## Common options", table(shared),
                  "Every command that asks a node has `--socket` and `--deadline`. All but `hold`, "
                  "`elect`, `teardown` and `run` have `--json`."]
    for name, parts in parsed.items():
        paragraphs += section(name, parts, shared)
    return "\n" + "\n\n".join(paragraphs) + "\n\n"
