/* --help and the manual page are one document in two styles: write_document() walks the sections,
 * and a `struct style` says how a heading, a paragraph, a list item and an example look. */
#include "node/config/help.h"

#include <stdio.h>
#include <string.h>

#include "node/config/config_value.h"

#define WIDTH     80u
#define TERM_LEN  64u
#define VALUE_LEN 256u

struct item {
    const char *term; /* the label of this entry in a help list; NULL ends the list */
    const char *text;
};

struct style {
    const char *heading[2]; /* the strings written before and after a heading */
    const char *paragraph;
    const char *term[2];
    const char *indent; /* indentation of a list item's description */
    const char *verbatim[2];
    bool roff;
};

static const struct style terminal = {{"\n", "\n"}, "\n", {"  ", "\n"}, "      ", {"", ""}, false};
static const struct style roff = {{".SH ", "\n"},     ".PP\n", {".TP\n.B ", "\n"}, "",
                                  {".nf\n", ".fi\n"}, true};

static const char synopsis[] =
    "  tenured [--config FILE] [OPTION]...\n"
    "  tenured --inspect PATH [--json]\n"
    "  tenured --recover DIR --dry-run [--json]\n"
    "  tenured --recover DIR --yes-i-know --wait-for-holders DURATION [--force]\n"
    "          [--token-floor N] [--json]\n"
    "  tenured --restore FILE --wait-for-holders DURATION [--data DIR]\n"
    "          [--token-floor N] [--keep-access-tokens] [--json]\n";

static const char description[] =
    "Runs one node of a Tenure cluster. The node replicates the lease table with the other nodes "
    "and serves local programs over a unix socket. It stays in the foreground and logs to standard "
    "error. A new node belongs to no cluster: run `tenure cluster init` on the first one, and "
    "start the others with the join token that `tenure cluster invite` prints. Or start all "
    "voters alike, with --bootstrap-expect.";

static const char syntax[] =
    "Each node option can be set on the command line (--socket-mode 0660) or in the configuration "
    "file (socket_mode = \"0660\"); the command line wins. Durations look like 500ms or 1.5s, "
    "sizes like 512KiB or 64MiB.";

static const struct item general_options[] = {
    {"--config FILE", "Read this configuration file. It is read once, at startup."},
    {"--check-config", "Run the startup checks and print the configuration, without changing any "
                       "file. If a node runs on the data directory, its port and socket count as "
                       "free. Use --inspect to check the data itself."},
    {"-h, --help[=config|man]", "Print this help, a sample configuration or the manual page."},
    {"--version", "Print the version."},
    {nullptr, nullptr},
};

static const struct item offline_options[] = {
    {"--inspect PATH", "Describe a snapshot file or the data directory of a stopped node. It "
                       "repairs the leftovers of a crash there, as a start would. Same as "
                       "`tenure snapshot inspect`."},
    {"--recover DIR", "After a lost quorum, turn the stopped node in DIR into a cluster of one. "
                      "Preview with --dry-run, confirm with --yes-i-know; --force skips the checks "
                      "that the quorum is really lost and that the table does not differ. Same as "
                      "`tenure cluster recover`."},
    {"--restore FILE", "Bootstrap a new cluster from a snapshot, in an empty data directory. Stop "
                       "every node of the old cluster first. Same "
                       "as `tenure snapshot restore`."},
    {"--wait-for-holders DURATION",
     "Wait this long before a recovery or restore, for holders that the data lacks. Give the "
     "longest TTL that your programs use, or 0s if they have all stopped."},
    {"--token-floor N", "Issue fencing tokens above N after a recovery or restore. By default the "
                        "floor comes from the wall clock."},
    {"--keep-access-tokens", "Keep the access tokens of a restored snapshot. By default they are "
                             "dropped, since some may have been revoked since."},
    {"--json", "Print the result as JSON."},
    {nullptr, nullptr},
};

static const char examples[] = "  # Start the first node, then bootstrap and invite on its host.\n"
                               "  tenured --advertise 10.0.0.1:7420\n"
                               "  tenure cluster init\n"
                               "  tenure cluster invite\n"
                               "  # Add a node on another host, with the token that was printed.\n"
                               "  tenured --advertise 10.0.0.2:7420 --join TOKEN\n";

static const struct item exit_codes[] = {
    {"0", "Graceful shutdown, or the command succeeded."},
    {"2", "Bad option or configuration. Nothing was changed."},
    {"3", "The node must not run as it is: for example, its data directory is in use or damaged, "
          "or it was removed from the cluster. Read the message before you restart it."},
    {"4", "The disk failed, or was full at startup. Fix it, then start the node again."},
    {nullptr, nullptr},
};

static const struct item signals[] = {
    {"SIGTERM, SIGINT", "Shut down gracefully: the node transfers leadership and stays a member. A "
                        "second signal skips the transfer."},
    {"SIGHUP", "Logged, and otherwise ignored: the configuration is read only at the start."},
    {"SIGUSR1, SIGUSR2, SIGPIPE, SIGALRM", "Ignored."},
    {nullptr, nullptr},
};

static void write_document(const struct style *style, struct buf *out);
static void write_option(const struct style *style, const struct spec *spec, struct buf *out);
static void write_section(const struct style *style, const char *heading, const struct item *items,
                          struct buf *out);
static void write_heading(const struct style *style, const char *heading, struct buf *out);
static void write_item(const struct style *style, struct item item, struct buf *out);
static void write_verbatim(const struct style *style, const char *text, struct buf *out);
static void write_wrapped(const struct style *style, const char *prefix, const char *text,
                          struct buf *out);
static void write_escaped(const struct style *style, struct slice text, struct buf *out);

void help_usage(struct buf *out)
{
    config_append(out, "Usage:\n");
    write_verbatim(&terminal, synopsis, out);
    write_document(&terminal, out);
}

void help_manual_page(struct buf *out)
{
    config_append(out, ".\\\" Generated by `tenured \\-\\-help=man`; edit node/config/help.c.\n"
                       ".TH TENURED 8 \"\" \"Tenure\" \"System Administration\"\n"
                       ".SH NAME\ntenured \\- a node of a Tenure cluster\n.SH SYNOPSIS\n");
    write_verbatim(&roff, synopsis, out);
    write_document(&roff, out);
    write_section(&roff, "SIGNALS", signals, out);
    config_append(out, ".SH SEE ALSO\n.BR tenure (1),\n.BR libtenure (3)\n");
}

void help_sample_config(struct buf *out)
{
    struct config defaults;
    node_config_init(&defaults);
    write_wrapped(&terminal, "# ",
                  "Sample configuration of a Tenure node: every option with its default, as "
                  "`tenured --help=config` prints it. Check your copy with `tenured --config FILE "
                  "--check-config`.",
                  out);
    config_append(out, "#\n");
    write_wrapped(&terminal, "# ", syntax, out);
    const struct spec *spec = nullptr;
    for (size_t i = 0; (spec = config_spec(i)) != nullptr; i++) {
        config_append(out, "\n");
        write_wrapped(&terminal, "# ", spec->help, out);
        if (spec->kind == KIND_ENDPOINTS) { /* an empty list is not a valid value */
            config_append(out, "# ");
            config_append(out, spec->name);
            config_append(out, " = [\"node1:7420\", \"node2:7420\"]\n");
            continue;
        }
        config_append(out, spec->name);
        config_append(out, " = ");
        config_value_print(&defaults, spec, out);
        config_append(out, "\n");
    }
}

static void write_document(const struct style *style, struct buf *out)
{
    write_heading(style, "DESCRIPTION", out);
    write_wrapped(style, style->roff ? "" : "  ", description, out);
    config_append(out, style->paragraph);
    write_wrapped(style, style->roff ? "" : "  ", syntax, out);
    write_section(style, "GENERAL OPTIONS", general_options, out);
    write_heading(style, "NODE OPTIONS", out);
    const struct spec *spec = nullptr;
    for (size_t i = 0; (spec = config_spec(i)) != nullptr; i++) {
        write_option(style, spec, out);
    }
    write_section(style, "OFFLINE COMMANDS", offline_options, out);
    write_heading(style, "EXAMPLES", out);
    write_verbatim(style, examples, out);
    write_section(style, "EXIT STATUS", exit_codes, out);
}

/* Writes the help entry of one option. A switch that is on by default is also shown with `no-`,
 * since its help describes the effect of turning it on. */
static void write_option(const struct style *style, const struct spec *spec, struct buf *out)
{
    struct config defaults;
    node_config_init(&defaults);
    struct buf printed;
    buf_init(&printed, VALUE_LEN);
    config_value_print(&defaults, spec, &printed);
    struct slice value = buf_slice(&printed);
    if (value.base[0] == '"') {
        value = slice_from(value.base + 1, value.len - 2);
    }
    char term[TERM_LEN];
    if (spec->kind != KIND_SWITCH) {
        (void)snprintf(term, sizeof term, "--%s %s", spec->name, spec->placeholder);
    } else if (slice_equal(value, slice_text("true"))) {
        (void)snprintf(term, sizeof term, "--%s, --no-%s", spec->name, spec->name);
        value = slice_text("on");
    } else {
        (void)snprintf(term, sizeof term, "--%s", spec->name);
        value = slice_text("off");
    }
    for (char *at = strchr(term, '_'); at != nullptr; at = strchr(at, '_')) {
        *at = '-';
    }
    write_item(style, (struct item){term, spec->help}, out);
    if (value.len > 0) {
        config_append(out, style->indent);
        config_append(out, "Default: ");
        write_escaped(style, value, out);
        config_append(out, "\n");
    }
    buf_deinit(&printed);
}

static void write_section(const struct style *style, const char *heading, const struct item *items,
                          struct buf *out)
{
    write_heading(style, heading, out);
    for (const struct item *item = items; item->term != nullptr; item++) {
        write_item(style, *item, out);
    }
}

static void write_heading(const struct style *style, const char *heading, struct buf *out)
{
    config_append(out, style->heading[0]);
    config_append(out, heading);
    config_append(out, style->heading[1]);
}

static void write_item(const struct style *style, struct item item, struct buf *out)
{
    config_append(out, style->term[0]);
    write_escaped(style, slice_text(item.term), out);
    config_append(out, style->term[1]);
    write_wrapped(style, style->indent, item.text, out);
}

static void write_verbatim(const struct style *style, const char *text, struct buf *out)
{
    config_append(out, style->verbatim[0]);
    write_escaped(style, slice_text(text), out);
    config_append(out, style->verbatim[1]);
}

/* Writes `text`, wrapped at spaces, with `prefix` at the start of each line. */
static void write_wrapped(const struct style *style, const char *prefix, const char *text,
                          struct buf *out)
{
    while (*text != '\0') {
        size_t len = strcspn(text, " ");
        while (text[len] == ' ') {
            size_t longer = len + 1 + strcspn(text + len + 1, " ");
            if (strlen(prefix) + longer > WIDTH) {
                break;
            }
            len = longer;
        }
        config_append(out, prefix);
        write_escaped(style, slice_from(text, len), out);
        config_append(out, "\n");
        text += len + (text[len] == ' ' ? 1 : 0);
    }
}

/* Appends `text` to `out`. For a manual page it escapes hyphens and backticks, which roff would
 * otherwise typeset as characters that a shell does not accept. */
static void write_escaped(const struct style *style, struct slice text, struct buf *out)
{
    for (size_t i = 0; i < text.len; i++) {
        if (style->roff && (text.base[i] == '-' || text.base[i] == '`')) {
            buf_append_u8(out, '\\');
        }
        buf_append_u8(out, text.base[i]);
    }
}
