/* The entry point of `tenure`: finds the command, runs it, and computes the exit code.
 *
 * `hold`, `elect`, `teardown` and `run` exit with the code of the program that they run. If they
 * fail themselves, they exit with OWN_CODE plus the usual code.
 *
 * A run that could not print its result has not succeeded. If standard output is closed, its disk
 * is full or its reader has gone, the exit code is EXIT_CODE_INTERNAL. */
#include "client/cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/child.h"
#include "client/cli/help.h"
#include "client/cli/hold/run_child.h"
#include "client/cli/interrupt.h"
#include "client/cli/wait_notice.h"

#define OWN_CODE     120
#define RUNS_PROGRAM (OPTION_GROUP_RUN | OPTION_GROUP_NODE)

static bool open_standard_files(void);
static void reset_signals(void);
static void on_ending_signal(int number);
static int help(int argc, char **argv);
static bool asks_for_help(int argc, char **argv);
static bool runs_command(int argc, char **argv);
static int dispatch(int argc, char **argv);
static enum exit_code run(const struct cli_command *command, struct cli *cli, int argc,
                          char **argv);
static enum exit_code run_with_client(const struct cli_command *command, struct cli *cli);

int main(int argc, char **argv)
{
    bool closed = fcntl(STDOUT_FILENO, F_GETFD) < 0;
    if (!open_standard_files()) {
        return EXIT_CODE_INTERNAL;
    }
    if (argc == 1 && strcmp(argv[0], LOSS_WATCH_NAME) == 0) {
        loss_watch_run();
    }
    if (closed && !runs_command(argc - 1, argv + 1)) {
        complain("INTERNAL: standard output is closed", nullptr);
        return EXIT_CODE_INTERNAL;
    }
    reset_signals();
    int code = EXIT_CODE_USAGE;
    if (argc == 2 && strcmp(argv[1], "--version") == 0) {
        printf("tenure %s, protocol %u\n", TENURE_VERSION, TENURE_PROTOCOL_VERSION);
        code = EXIT_CODE_DONE;
    } else if (argc >= 2 && strcmp(argv[1], "help") == 0) {
        code = help(argc - 2, argv + 2);
    } else {
        code = dispatch(argc - 1, argv + 1);
    }
    if (fflush(stdout) != 0 || ferror(stdout)) {
        complain("INTERNAL: cannot write to standard output", strerror(errno));
        return EXIT_CODE_INTERNAL;
    }
    return code;
}

/* Opens /dev/null on each standard descriptor that is closed. Otherwise the next file opened would
 * get that number and receive the program's output. Returns false on failure. */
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

/* Resets the signal state inherited from the parent. As PID 1 it also installs handlers that exit,
 * because the kernel does not kill PID 1 by a signal's default action. */
static void reset_signals(void)
{
    sigset_t signals;
    child_override_signals();
    ending_signals(&signals);
    for (int number = 1; number < NSIG && getpid() == 1; number++) {
        if (sigismember(&signals, number) == 1) {
            (void)signal(number, on_ending_signal);
        }
    }
    (void)sigemptyset(&signals);
    (void)sigprocmask(SIG_SETMASK, &signals, nullptr);
}

static void on_ending_signal(int number)
{
    _exit(CODE_SIGNALLED + number);
}

/* Runs `tenure help [COMMAND]` and returns its exit code. With --man or --completion it prints the
 * generated part of the manual page or the shell completion, for tests/client/test_manual.py. */
static int help(int argc, char **argv)
{
    int words = 0;
    const struct cli_command *command = command_find(argc, argv, &words);
    bool is_command = command != nullptr && command->run != nullptr;
    if (argc == 1 && strcmp(argv[0], "--man") == 0) {
        help_print_man();
    } else if (argc == 1 && strcmp(argv[0], "--completion") == 0) {
        help_print_completion();
    } else if (words == argc || is_command || asks_for_help(argc, argv)) {
        help_print(stdout, command);
    } else {
        help_refuse(command, argv[words]);
        return EXIT_CODE_USAGE;
    }
    return EXIT_CODE_DONE;
}

static bool asks_for_help(int argc, char **argv)
{
    for (int i = 0; i < argc; i++) {
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            return true;
        }
    }
    return false;
}

/* Returns true if `argv` names `hold`, `elect`, `teardown` or `run`. They print nothing to standard
 * output, so they work even if it is closed. */
static bool runs_command(int argc, char **argv)
{
    int leading = options_leading(argc, argv);
    int words = 0;
    const struct cli_command *command = command_find(argc - leading, argv + leading, &words);
    return command != nullptr && (command->groups & RUNS_PROGRAM) != 0;
}

/* Finds and runs the command, and returns the exit code. As in other tools, options may precede the
 * command's name; they are moved behind it before parsing. */
static int dispatch(int argc, char **argv)
{
    int leading = options_leading(argc, argv);
    int words = 0;
    const struct cli_command *command = command_find(argc - leading, argv + leading, &words);
    if (command == nullptr || command->run == nullptr) {
        int rest = leading + words;
        const char *typed = rest < argc && argv[rest][0] != '-' ? argv[rest] : nullptr;
        if (typed == nullptr && asks_for_help(argc, argv)) {
            help_print(stdout, command);
            return EXIT_CODE_DONE;
        }
        if (typed == nullptr || !options_refuse_leading(leading, argv)) {
            help_refuse(command, typed);
        }
        return EXIT_CODE_USAGE;
    }
    memmove(argv + words, argv, (size_t)leading * sizeof *argv);
    struct cli cli = {.command = command->name};
    enum exit_code code = run(command, &cli, argc - words, argv + words);
    if ((command->groups & RUNS_PROGRAM) == 0) {
        return (int)code;
    }
    return code == EXIT_CODE_DONE ? cli.own_code : OWN_CODE + (int)code;
}

static enum exit_code run(const struct cli_command *command, struct cli *cli, int argc, char **argv)
{
    enum exit_code code = EXIT_CODE_DONE;
    if (!options_parse(cli, command->groups, argc, argv)) {
        code = EXIT_CODE_USAGE;
    } else if (cli->options.help) {
        help_print(stdout, command);
    } else if ((command->groups & OPTION_GROUP_NODE) != 0) {
        code = command->run(cli);
    } else {
        if (cli->options.from_stdin && isatty(STDIN_FILENO)) {
            wait_notice_print("keys, one on each line; Ctrl-D ends the list");
        }
        code = cli->options.from_stdin ? keys_read_stdin(cli) : EXIT_CODE_DONE;
        code = code == EXIT_CODE_DONE ? run_with_client(command, cli) : code;
    }
    options_hint(cli, command->groups);
    free(cli->options.args);
    free(cli->options.input);
    return code;
}

static enum exit_code run_with_client(const struct cli_command *command, struct cli *cli)
{
    const char *variable = getenv("TENURE_OWNER");
    struct tenure_options options = {
        .socket = cli->options.socket,
        .ns = cli->options.ns,
        .owner = cli->options.owner,
        .deadline_ms = cli->options.deadline_ms,
    };
    if (options.owner == nullptr && variable != nullptr && variable[0] != '\0') {
        options.owner = variable;
    }
    struct tenure_failure failure;
    if (tenure_client_create(&options, &cli->client, &failure) != TENURE_ERROR_NONE) {
        return report_failure(cli, &failure);
    }
    if ((command->groups & (OPTION_GROUP_DATA | OPTION_GROUP_OFFLINE)) == 0) {
        wait_notice_start(cli);
    } else if (cli->options.arg_count == 1 && strcmp(cli->options.args[0], "-") == 0 &&
               isatty(STDIN_FILENO)) {
        wait_notice_print("a snapshot on standard input");
    }
    enum exit_code code = command->run(cli);
    wait_notice_cancel();
    tenure_client_destroy(cli->client);
    /* Only a warning: scripts depend on the output and the exit code of such a call. */
    bool needs_owner = (command->groups & OPTION_GROUP_HOLDER) != 0 && !cli->options.reestablish;
    if (needs_owner && options.owner == nullptr && code <= EXIT_CODE_REFUSED) {
        fprintf(stderr,
                "tenure: %s did nothing: no owner was given, so it ran as a new owner without "
                "leases. Name the holder with --owner or TENURE_OWNER.\n",
                command->name);
    }
    return code;
}
