/* tenure: the words of a command -> its function, and the exit code.
 *
 * `hold` and `teardown` end with the exit code of the command that they run, and with OWN_CODE more
 * than ours where they failed themselves.
 *
 * A run that could not say what happened has not succeeded: when standard output takes nothing
 * (closed, full disk, a reader that went away) the exit code is that of INTERNAL (hazard O8). */
#include "client/cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/run_child.h"

#define OWN_CODE 120

struct command {
    const char *words[2]; /* the second may be NULL */
    unsigned groups;      /* of options */
    enum exit_code (*run)(struct cli *cli);
    const char *help;
};

#define KEYED (OPTION_GROUP_WRITE | OPTION_GROUP_NAMESPACE)
static const struct command commands[] = {
    {{"take", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_META | OPTION_GROUP_WAIT,
     command_take,
     "KEY [--ttl T] [--wait T] [--meta TEXT] [--identity TEXT]"},
    {{"claim", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_META | OPTION_GROUP_GUARD | OPTION_GROUP_CLAIM |
         OPTION_GROUP_WAIT,
     command_claim,
     "KEY... [--ttl T] [--wait T] [--destroy [--if-token N]] [--adopt [--grace T]] [--meta TEXT]"},
    {{"renew", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_META | OPTION_GROUP_GUARD | OPTION_GROUP_RENEW,
     command_renew,
     "KEY... [--ttl T] [--if-token N] [--reestablish [--meta TEXT]]"},
    {{"heartbeat", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_GUARD,
     command_heartbeat,
     "KEY [--ttl T] [--if-token N]"},
    {{"release", NULL}, KEYED | OPTION_GROUP_GUARD, command_release, "KEY... [--if-token N]"},
    {{"owner", NULL},
     OPTION_GROUP_READ | OPTION_GROUP_NAMESPACE,
     command_owner,
     "KEY... [--stale]"},
    {{"list", NULL},
     OPTION_GROUP_READ | OPTION_GROUP_FILTER | OPTION_GROUP_PAGE | OPTION_GROUP_NAMESPACE,
     command_list,
     "[--owner O] [--prefix P] [--state own|del] [--after KEY] [--limit N] [--stale]"},
    {{"count", NULL},
     OPTION_GROUP_READ | OPTION_GROUP_FILTER | OPTION_GROUP_NAMESPACE,
     command_count,
     "[--owner O] [--prefix P] [--state own|del] [--stale]"},
    {{"watch", NULL},
     OPTION_GROUP_WATCH | OPTION_GROUP_NAMESPACE,
     command_watch,
     "[KEY | --prefix P] [--owner O] [--from RESUME]"},
    {{"hold", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_META | OPTION_GROUP_RUN,
     command_hold,
     "[--ttl T] [--wait T] [--meta TEXT] [--identity TEXT] KEY -- CMD [ARG...]"},
    {{"teardown", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_META | OPTION_GROUP_RUN,
     command_teardown,
     "[--ttl T] [--wait T] [--meta TEXT] [--identity TEXT] KEY -- CMD [ARG...]"},
    {{"renew-all", NULL},
     KEYED | OPTION_GROUP_TTL | OPTION_GROUP_SET,
     command_renew_all,
     "[--ttl T] [--set-version N]"},
    {{"release-all", NULL}, KEYED, command_release_all, ""},
    {{"purge", NULL}, OPTION_GROUP_NAMESPACE, command_purge, ""},
    {{"status", NULL}, OPTION_GROUP_READY, command_status, "[--ready [--voter]]"},
    {{"metrics", NULL}, 0, command_metrics, ""},
    {{"doctor", NULL}, 0, command_doctor, ""},
    {{"cluster", "init"},
     OPTION_GROUP_INIT | OPTION_GROUP_FLOOR,
     command_cluster_init,
     "[--voters N] [--token-floor N] [--ca-cert FILE --ca-key FILE]"},
    {{"cluster", "members"}, 0, command_cluster_members, ""},
    {{"cluster", "transfer"}, OPTION_GROUP_ORDER, command_cluster_transfer, "[NODE] [--dry-run]"},
    {{"cluster", "remove"},
     OPTION_GROUP_ORDER | OPTION_GROUP_FORCE,
     command_cluster_remove,
     "NODE [--force] [--dry-run]"},
    {{"cluster", "replace"}, OPTION_GROUP_ORDER, command_cluster_replace, "NODE [--dry-run]"},
    {{"cluster", "leave"}, OPTION_GROUP_ORDER, command_cluster_leave, "[--dry-run]"},
    {{"cluster", "settings"}, 0, command_cluster_settings, ""},
    {{"cluster", "set"}, 0, command_cluster_set, "NAME VALUE..."},
    {{"cluster", "invite"}, OPTION_GROUP_INVITE, command_cluster_invite, "[--uses N] [--ttl T]"},
    {{"cluster", "invites"}, 0, command_cluster_invites, ""},
    {{"cluster", "revoke"}, 0, command_cluster_revoke, "INVITATION"},
    {{"cluster", "rotate-keys"}, 0, command_cluster_rotate_keys, ""},
    {{"cluster", "rotate-authority"}, 0, command_cluster_rotate_authority, ""},
    {{"cluster", "dev"},
     OPTION_GROUP_DEV,
     command_cluster_dev,
     "N [--dir DIR] [--no-tls] | --stop [--dir DIR]"},
    {{"cluster", "recover"},
     OPTION_GROUP_DATA | OPTION_GROUP_RECOVER | OPTION_GROUP_FLOOR | OPTION_GROUP_FORCE,
     command_cluster_recover,
     "[--data DIR] --dry-run | --yes-i-know [--force] [--token-floor N]"},
    {{"snapshot", "save"}, 0, command_snapshot_save, "FILE"},
    {{"snapshot", "inspect"}, 0, command_snapshot_inspect, "FILE | DIR"},
    {{"snapshot", "restore"},
     OPTION_GROUP_DATA | OPTION_GROUP_FLOOR,
     command_snapshot_restore,
     "FILE [--data DIR] [--token-floor N]"},
};

#define COMMAND_COUNT (sizeof commands / sizeof commands[0])

static bool open_standard_files(void);
static void reset_signals(void);
static void on_ending_signal(int number);
static void usage(FILE *out, const char *first);
static bool runs_command(int argc, char **argv);
static int dispatch(int argc, char **argv);
static void refuse(int argc, char **argv);
static const struct command *find(int argc, char **argv, int *out_words);
static enum exit_code run(const struct command *command, struct cli *cli, int argc, char **argv);

int main(int argc, char **argv)
{
    bool closed = fcntl(STDOUT_FILENO, F_GETFD) < 0;
    if (!open_standard_files()) {
        return EXIT_CODE_INTERNAL;
    }
    if (closed && !runs_command(argc - 1, argv + 1)) {
        complain("INTERNAL: standard output is closed", NULL);
        return EXIT_CODE_INTERNAL;
    }
    reset_signals();
    int code = EXIT_CODE_USAGE;
    if (argc == 2 && strcmp(argv[1], "--version") == 0) {
        printf("tenure %s, protocol %u\n", TENURE_VERSION, TENURE_PROTOCOL_VERSION);
        code = EXIT_CODE_DONE;
    } else if (argc == 2 && (strcmp(argv[1], "--help") == 0 || strcmp(argv[1], "help") == 0)) {
        usage(stdout, NULL);
        code = EXIT_CODE_DONE;
    } else {
        code = dispatch(argc - 1, argv + 1);
    }
    if (fflush(stdout) != 0 || ferror(stdout)) {
        complain("INTERNAL: standard output", strerror(errno));
        return EXIT_CODE_INTERNAL;
    }
    return code;
}

/* A closed descriptor would be given to the next thing that is opened, and what we print would go
 * there. */
static bool open_standard_files(void)
{
    const int others[] = {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        if (fcntl(others[i], F_GETFD) < 0 && open("/dev/null", O_RDWR) != others[i]) {
            return false;
        }
    }
    return true;
}

/* Undoes what a parent may have left: blocked signals, and an ignored SIGCHLD, which would hide the
 * exit codes of children. The kernel does not end PID 1 by a signal, so there a handler does. */
static void reset_signals(void)
{
    sigset_t signals;
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGCHLD, SIG_DFL);
    ending_signals(&signals);
    for (int number = 1; number < NSIG && getpid() == 1; number++) {
        if (sigismember(&signals, number) == 1) {
            (void)signal(number, on_ending_signal);
        }
    }
    (void)sigemptyset(&signals);
    (void)sigprocmask(SIG_SETMASK, &signals, NULL);
}

static void on_ending_signal(int number)
{
    _exit(CODE_SIGNALLED + number);
}

/* Of all commands, or of those that begin with that word. */
static void usage(FILE *out, const char *first)
{
    fputs("usage: tenure COMMAND [--socket PATH] [--namespace NS] [--owner OWNER] [--deadline T] "
          "[--json] ...\n",
          out);
    for (size_t i = 0; i < COMMAND_COUNT; i++) {
        const struct command *command = &commands[i];
        if (first != NULL && strcmp(first, command->words[0]) != 0) {
            continue;
        }
        fprintf(out, "  tenure %s%s%s %s\n", command->words[0],
                command->words[1] == NULL ? "" : " ",
                command->words[1] == NULL ? "" : command->words[1], command->help);
    }
}

/* `hold` and `teardown` print nothing to standard output, so they work with a closed one. */
static bool runs_command(int argc, char **argv)
{
    int leading = options_leading(argc, argv);
    int words = 0;
    const struct command *command = find(argc - leading, argv + leading, &words);
    return command != NULL && (command->groups & OPTION_GROUP_RUN) != 0;
}

/* Options may stand before the command, as people know it from other tools: they are put behind its
 * words, where they are read. */
static int dispatch(int argc, char **argv)
{
    int leading = options_leading(argc, argv);
    int words = 0;
    const struct command *command = find(argc - leading, argv + leading, &words);
    if (command == NULL) {
        refuse(argc - leading, argv + leading);
        return EXIT_CODE_USAGE;
    }
    memmove(argv + words, argv, (size_t)leading * sizeof *argv);
    struct cli cli = {.command = command->words[0]};
    enum exit_code code = run(command, &cli, argc - words, argv + words);
    if ((command->groups & OPTION_GROUP_RUN) == 0) {
        return (int)code;
    }
    return code == EXIT_CODE_DONE ? cli.own_code : OWN_CODE + (int)code;
}

/* What is no command; where its first word begins some, those are shown alone. */
static void refuse(int argc, char **argv)
{
    const char *first = NULL;
    for (size_t i = 0; i < COMMAND_COUNT && argc > 0; i++) {
        first = strcmp(argv[0], commands[i].words[0]) == 0 ? argv[0] : first;
    }
    if (argc == 0) {
        complain("name a command", NULL);
    } else if (first == NULL) {
        complain("unknown command", argv[0]);
    } else if (argc == 1) {
        complain("name one of the commands that begin so", first);
    } else {
        char both[128];
        (void)snprintf(both, sizeof both, "%s %s", first, argv[1]);
        complain("unknown command", both);
    }
    usage(stderr, first);
}

static const struct command *find(int argc, char **argv, int *out_words)
{
    for (size_t i = 0; i < COMMAND_COUNT; i++) {
        const char *const *words = commands[i].words;
        if (argc < 1 || strcmp(argv[0], words[0]) != 0) {
            continue;
        }
        if (words[1] == NULL || (argc >= 2 && strcmp(argv[1], words[1]) == 0)) {
            *out_words = words[1] == NULL ? 1 : 2;
            return &commands[i];
        }
    }
    return NULL;
}

static enum exit_code run(const struct command *command, struct cli *cli, int argc, char **argv)
{
    enum exit_code code = EXIT_CODE_USAGE;
    if (!options_parse(cli, command->groups, argc, argv)) {
        code = EXIT_CODE_USAGE;
    } else if (cli->options.help) {
        usage(stdout, NULL);
        code = EXIT_CODE_DONE;
    } else {
        const char *owner = getenv("TENURE_OWNER");
        if (cli->options.owner != NULL) {
            owner = cli->options.owner;
        }
        struct tenure_options options = {
            .socket = cli->options.socket,
            .ns = cli->options.ns,
            .owner = owner != NULL && owner[0] == '\0' && cli->options.owner == NULL ? NULL : owner,
            .deadline_ms = cli->options.deadline_ms,
        };
        struct tenure_failure failure;
        if (tenure_client_create(&options, &cli->client, &failure) != TENURE_ERROR_NONE) {
            code = report_failure(cli, &failure);
        } else {
            code = command->run(cli);
            tenure_client_destroy(cli->client);
        }
    }
    free(cli->options.args);
    return code;
}
