"""Turns the output of `tenure help COMMAND` into the Markdown of docs/commands.md."""
import collections
import re
import textwrap

HELP = re.compile(r"Usage: (?P<usage>[^\n]*)\n\n(?P<about>.*?)\nOptions:\n(?P<options>.*?)"
                  r"\nExample:\n(?P<example>.*?)\nExit codes:\n(?P<exits>.*)", re.DOTALL)
# Only one blank may follow a long option, so a capitalized word is its meaning and not its value.
OPTION = re.compile(r"^  ((?:-., )?--\S+(?: (?![A-Z][a-z])\S+)?)\s+(.*(?:\n   .*)*)", re.MULTILINE)
# The page explains these once, and only names them under each command.
SHARED = ("--owner NAME", "--ttl DURATION", "--permit KEY=LIMIT", "--meta TEXT", "--identity TEXT",
          "--namespace NAME", "--socket FILE", "--deadline DURATION", "--json", "-h, --help")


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


def exit_codes(text):
    return prose("; ".join(text.splitlines())) + "."


def contents(names):
    """Yields a line of links for each group of commands."""
    groups = collections.defaultdict(list)
    for name in names:
        group, _, word = f"tenure {name}".rpartition(" ")
        groups[group].append(f"[{word}](#{name.replace(' ', '-')})")
    for group, links in groups.items():
        yield wrapped(f"- `{group}`: {', '.join(links)}", "  ")


def section(name, parts, shared, usual_exits):
    """Yields the paragraphs about one command."""
    options = OPTION.findall(parts["options"])
    yield f"## {name}"
    yield f"`{parts['usage']}`"
    yield wrapped(prose(parts["about"]))
    if own := [option for option in options if option not in shared]:
        yield table(own)
    if named := [f"`{label.split()[0]}`" for label, meaning in options
                 if (label, meaning) in shared and "--help" not in label]:
        yield f"Common options: {', '.join(named)}."
    yield "\n".join("  " + line for line in parts["example"].splitlines())
    if parts["exits"] != usual_exits:
        errors = usual_exits.split("\n", 1)[1]
        exits = parts["exits"].replace(errors, "the [common errors](#common-options)")
        yield wrapped(f"Exit codes: {exit_codes(exits)}")


def commands_page(helps):
    """`helps` maps each command, such as "cluster init", to its help."""
    parsed = {name: HELP.fullmatch(text) for name, text in helps.items()}
    shared = [option for option in OPTION.findall(parsed["claim"]["options"])
              if option[0] in SHARED]
    [(usual_exits, _)] = collections.Counter(
        parts["exits"] for parts in parsed.values()).most_common(1)
    exits = f"Exit codes, unless a command lists its own: {exit_codes(usual_exits)}"
    paragraphs = ["\n".join(contents(parsed)), "## Common options", table(shared), wrapped(exits)]
    for name, parts in parsed.items():
        paragraphs += section(name, parts, shared, usual_exits)
    return "\n" + "\n\n".join(paragraphs) + "\n\n"
