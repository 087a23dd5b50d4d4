/* cluster dev: runs a cluster of N nodes on this machine, in the background, for experiments.
 *
 * DIR/1 to DIR/N hold each node's data, api.sock, log, pid, address, http-address and, with
 * --redis and --api, redis-address and api-address. On the first start the kernel chooses the
 * ports. A restarted node gets its old addresses, so that the other nodes, an open dashboard and
 * clients still find it. Running the command again starts the nodes that are not running. A
 * recorded pid counts only while that process's command line names the node's data directory.
 *
 * The first node bootstraps the cluster. Once the existing members run, each node whose data
 * directory shows no membership joins with the token in its file `join-token`. With --remote,
 * DIR/client.token is the token file for clients on other hosts. DIR/1/password guards the
 * dashboards and Redis ports of all nodes, since every user of the machine can reach loopback. */
#include "client/cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/cli/commands/dev_clients.h"
#include "client/cli/commands/dev_password.h"
#include "client/cli/commands/secret.h"
#include "client/cli/screen.h"

#define NODES_MAX      15u
#define SOCKET_LEN_MAX 107u
#define DIR_DEFAULT    "tenure-dev"
#define START_NS_MAX   60000000000ull /* timeout of the whole start; generous, for slow disks */
#define HINT_DIR       "Give --stop the --dir that the cluster was started with."
#define STOP_NS_MAX    10000000000ull /* how long --stop waits before it sends SIGKILL */
#define WRITE_MS_MAX   30000u         /* a write that times out ends the start */
#define STEP_MS        50
#define VOTERS_WANTED  3u
#define ENDING_MS_MAX  1000u
#define TEXT_LEN_MAX   256u
#define URL_LEN_MAX    (DEV_PASSWORD_SIZE + TEXT_LEN_MAX + 32)
#define LOOPBACK       "127.0.0.1"
#define ANY_PORT       LOOPBACK ":0"
#define REMOTE_PORT    7422u /* node 1's network port with --remote; the others follow it */
#define CLIENT_TOKEN   "client.token"

/* One node of the development cluster, with the paths of its files. */
struct dev_node {
    unsigned number;
    char directory[PATH_MAX];
    char data[PATH_MAX];
    char socket[PATH_MAX];
    char log[PATH_MAX];
    char pid_file[PATH_MAX];
    char address_file[PATH_MAX];
    char http_file[PATH_MAX];
    char redis_file[PATH_MAX];
    char api_file[PATH_MAX];
    char identity[PATH_MAX]; /* path of a file that exists once the node is a member */
    char token_file[PATH_MAX];
    /* The node's process id; 0 if the node is not running. */
    pid_t pid;
    /* True if this process started the node and has not reaped it yet. */
    bool child;
    /* True if this process started the node, and did not find it already running. */
    bool started;
    /* True if the node must join the cluster: it is not a member yet, and is not the first node. */
    bool joins;
    char address[TEXT_LEN_MAX];
    char http[TEXT_LEN_MAX];  /* the dashboard's address; "" if the node has no HTTP port */
    char redis[TEXT_LEN_MAX]; /* the Redis port's address; "" without --redis */
    char api[TEXT_LEN_MAX];   /* the network port's address; "" without --api */
    struct tenure_client *client;
};

struct dev {
    char dir[PATH_MAX];    /* absolute */
    const char *given_dir; /* as on the command line */
    bool no_tls;
    bool redis;
    bool api;
    const char *remote; /* the IP address of the network ports; NULL without --remote */
    char client_token[PATH_MAX];
    char password_file[PATH_MAX];
    char password[DEV_PASSWORD_SIZE]; /* percent-encoded */
    char program[PATH_MAX];           /* the path of tenured */
    struct dev_node nodes[NODES_MAX];
    unsigned count;
    uint64_t until_ns;
};

/* A poll gives up early, so that the start soon notices a node that has exited. */
static const struct tenure_call poll_call = {.deadline_ms = 1000};

static enum exit_code start(struct cli *cli, struct dev *dev);
static enum exit_code stop(struct cli *cli, struct dev *dev);
static bool dev_open(struct dev *dev, const char *dir, bool create);
static bool make_directories(const char *dir);
static void hide_from_git(const char *directory, const char *pattern, const char *secret);
static bool is_ignored(const char *gitignore, const char *name);
static bool node_open(struct dev *dev, unsigned number, bool create);
static bool choose_socket(const struct dev *dev, struct dev_node *node);
static bool path_of(char *out, const char *directory, const char *name);
static bool make_password(struct dev *dev);
static bool warn_of_stopped_members(struct dev *dev);
static bool running_members_fit(struct dev *dev);
static bool nodes_start(struct dev *dev, bool joining);
static enum exit_code invite(struct cli *cli, struct dev *dev);
static enum exit_code write_tokens(const struct dev *dev, const struct tenure_reply *reply);
static bool node_start(struct dev *dev, struct dev_node *node);
static void choose_port(const char *path, const char *ip, unsigned usual,
                        char out_address[TEXT_LEN_MAX]);
static void node_run(const struct dev *dev, const struct dev_node *node);
static bool node_await(struct dev *dev, struct dev_node *node);
static bool node_is_running(struct dev_node *node);
static bool cluster_await(struct dev *dev);
static unsigned voters_of(struct dev *dev);
static bool status_field(struct dev_node *node, const char *name, char *out_text);
static pid_t running_pid(const struct dev_node *node);
static pid_t filed_pid(const struct dev_node *node);
static size_t arguments_of(pid_t pid, char *out, size_t size);
static void end_await(const struct dev_node *node);
static bool read_line(const char *path, char *out, size_t size);
static bool write_line(const char *path, const char *line);
static void show_log(const struct dev_node *node);
static void step_wait(void);
static void show(const struct cli *cli, const struct dev *dev);
static void dashboard_url(const struct dev *dev, const struct dev_node *node, char *out_url);
static void redis_url(const struct dev *dev, const struct dev_node *node, char *out_url);
static void show_network_ports(const struct dev *dev);
static void print_export(const char *socket);

enum exit_code command_cluster_dev(struct cli *cli)
{
    const struct options *options = &cli->options;
    const char *dir = options->dir == nullptr ? DIR_DEFAULT : options->dir;
    uint64_t count = 0;
    if (options->stop) {
        if (options->arg_count > 0) {
            return usage_error(cli, "--stop takes no argument", options->args[0]);
        }
    } else if (options->arg_count != 1 || !parse_u64(options->args[0], &count) || count < 1 ||
               count > NODES_MAX) {
        return usage_error(cli, "the number of nodes must be a whole number in 1..15, got",
                           options->arg_count > 0 ? options->args[0] : "nothing");
    } else if (options->remote != nullptr && options->no_tls) {
        return usage_error(cli, "--remote needs the cluster's certificate; drop --no-tls", nullptr);
    } else if (options->remote != nullptr && !dev_ip_is_local(options->remote)) {
        return usage_error(cli, "--remote must be an IPv4 address of this machine, got",
                           options->remote);
    }
    struct dev *dev = calloc(1, sizeof *dev);
    if (dev == nullptr) {
        complain("out of memory", nullptr);
        return EXIT_CODE_INTERNAL;
    }
    dev->count = (unsigned)count;
    dev->no_tls = options->no_tls;
    dev->redis = options->redis;
    dev->api = options->api || options->remote != nullptr;
    dev->remote = options->remote;
    enum exit_code code = EXIT_CODE_USAGE;
    if (dev_open(dev, dir, !options->stop)) {
        code = options->stop ? stop(cli, dev) : start(cli, dev);
    } else if (options->stop && options->dir == nullptr) {
        hint(HINT_DIR);
    }
    for (unsigned i = 0; i < NODES_MAX; i++) {
        tenure_client_destroy(dev->nodes[i].client);
    }
    free(dev);
    return code;
}

static enum exit_code start(struct cli *cli, struct dev *dev)
{
    if (!find_program(dev->program) || !make_password(dev)) {
        return EXIT_CODE_INTERNAL;
    }
    if (!warn_of_stopped_members(dev)) {
        return EXIT_CODE_USAGE;
    }
    dev->until_ns = tenure_now_ns() + START_NS_MAX;
    if (!running_members_fit(dev)) {
        return EXIT_CODE_UNAVAILABLE;
    }
    struct dev_node *first = &dev->nodes[0];
    if (!node_start(dev, first) || !node_await(dev, first)) {
        return EXIT_CODE_UNAVAILABLE;
    }
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_cluster_init(first->client, nullptr, &reply, &failure) != TENURE_ERROR_NONE) {
        show_log(first);
        return report_failure(cli, &failure);
    }
    tenure_reply_free(reply);
    if (!nodes_start(dev, false)) {
        return EXIT_CODE_UNAVAILABLE;
    }
    enum exit_code code = invite(cli, dev);
    if (code != EXIT_CODE_DONE) {
        return code;
    }
    if (!nodes_start(dev, true)) {
        return EXIT_CODE_UNAVAILABLE;
    }
    for (unsigned i = 1; i < dev->count; i++) {
        if (!node_await(dev, &dev->nodes[i])) {
            return EXIT_CODE_UNAVAILABLE;
        }
    }
    if (!cluster_await(dev)) {
        return EXIT_CODE_UNAVAILABLE;
    }
    for (unsigned i = 1; i < dev->count; i++) {
        (void)unlink(dev->nodes[i].token_file);
    }
    if (dev->remote != nullptr) {
        code = dev_token_make(cli, first->client, dev->client_token, dev->until_ns);
    }
    if (access(dev->client_token, F_OK) == 0) {
        hide_from_git(dev->dir, "/" CLIENT_TOKEN, CLIENT_TOKEN);
    }
    if (code == EXIT_CODE_DONE) {
        show(cli, dev);
    }
    return code;
}

/* Reads the ports' password, which the first start draws. Prints an error if that fails. */
static bool make_password(struct dev *dev)
{
    if (!path_of(dev->password_file, dev->nodes[0].directory, "password")) {
        return false;
    }
    if (!secret_ensure(dev->password_file)) {
        complain(dev->password_file, strerror(errno));
        return false;
    }
    const char *why = dev_password_read(dev->password_file, dev->password);
    if (why != nullptr) {
        complain(dev->password_file, why);
        return false;
    }
    return true;
}

/* Warns if an earlier run made more members than this one starts, since the start may then wait in
 * vain for a quorum. It is no error, because those members may have been removed. Returns false if
 * a node cannot be opened. */
static bool warn_of_stopped_members(struct dev *dev)
{
    for (unsigned number = NODES_MAX; number > dev->count; number--) {
        const struct dev_node *node = &dev->nodes[number - 1];
        if (!node_open(dev, number, false)) {
            return false;
        }
        if (node->number != 0 && !node->joins && running_pid(node) == 0) {
            fprintf(stderr,
                    "tenure: node %u stays stopped, so the cluster may lack a quorum; "
                    "ask for %u nodes, or use another --dir\n",
                    number, number);
            break;
        }
    }
    return true;
}

/* Returns false, with an error, if a member that answers already lacks a port that is asked for.
 * Checking that first keeps a refused command from starting the other nodes. */
static bool running_members_fit(struct dev *dev)
{
    for (unsigned i = 0; i < dev->count; i++) {
        struct dev_node *node = &dev->nodes[i];
        char address[TEXT_LEN_MAX];
        bool answers = running_pid(node) != 0 && status_field(node, "address", address);
        if (answers && !node_await(dev, node)) {
            return false;
        }
    }
    return true;
}

/* Starts the nodes after the first: those that must still join if `joining`, and otherwise the
 * existing members. Returns false on failure. */
static bool nodes_start(struct dev *dev, bool joining)
{
    for (unsigned i = 1; i < dev->count; i++) {
        struct dev_node *node = &dev->nodes[i];
        if (node->joins == joining && !node_start(dev, node)) {
            return false;
        }
    }
    return true;
}

/* Creates one join token for all joining nodes, and writes it to their files. Retries while the
 * cluster is unavailable, since after a full restart it must first elect a leader. */
static enum exit_code invite(struct cli *cli, struct dev *dev)
{
    struct tenure_cluster_call call = {0};
    for (unsigned i = 1; i < dev->count; i++) {
        call.uses += dev->nodes[i].joins ? 1 : 0;
    }
    if (call.uses == 0 || dev->no_tls) {
        return EXIT_CODE_DONE;
    }
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum tenure_error error;
    while ((error = tenure_cluster_invite(dev->nodes[0].client, &call, &reply, &failure)) ==
               TENURE_ERROR_UNAVAILABLE &&
           tenure_now_ns() < dev->until_ns) {
        step_wait();
    }
    if (error != TENURE_ERROR_NONE) {
        show_log(&dev->nodes[0]);
        return report_failure(cli, &failure);
    }
    enum exit_code code = write_tokens(dev, reply);
    tenure_reply_free(reply);
    return code;
}

static enum exit_code write_tokens(const struct dev *dev, const struct tenure_reply *reply)
{
    for (size_t at = 0; at < reply->field_count; at++) {
        const struct tenure_field *field = &reply->fields[at];
        bool token = strcmp(field->name, "join_token") == 0 && field->text != nullptr;
        for (unsigned i = 1; token && i < dev->count; i++) {
            const struct dev_node *node = &dev->nodes[i];
            if (node->joins && !write_line(node->token_file, field->text)) {
                return EXIT_CODE_INTERNAL;
            }
        }
    }
    return EXIT_CODE_DONE;
}

/* Sends SIGTERM to all nodes, then waits for each to exit. */
static enum exit_code stop(struct cli *cli, struct dev *dev)
{
    if (access("/proc/self/cmdline", R_OK) != 0) {
        complain("/proc", "not mounted, so the nodes' processes cannot be recognized");
        return EXIT_CODE_INTERNAL;
    }
    unsigned stopped = 0;
    for (unsigned i = 0; i < NODES_MAX; i++) {
        struct dev_node *node = &dev->nodes[i];
        node->pid = node->number == 0 ? 0 : running_pid(node);
        if (node->pid != 0) {
            stopped++;
            (void)kill(node->pid, SIGTERM);
        }
    }
    uint64_t until_ns = tenure_now_ns() + STOP_NS_MAX;
    for (unsigned i = 0; i < NODES_MAX; i++) {
        struct dev_node *node = &dev->nodes[i];
        for (bool is_killed = false; node->pid != 0 && running_pid(node) == node->pid;) {
            if (!is_killed && tenure_now_ns() >= until_ns) {
                is_killed = true;
                (void)kill(node->pid, SIGKILL);
                fprintf(stderr, "tenure: node %u did not stop in time, so it is killed\n",
                        node->number);
            }
            step_wait();
        }
        if (node->number != 0) {
            (void)unlink(node->pid_file);
        }
    }
    if (cli->options.json) {
        json_t *object = json_object();
        json_set(object, "stopped", json_number(stopped));
        json_print(object);
    } else {
        printf("stopped %u node%s\n", stopped, stopped == 1 ? "" : "s");
    }
    if (stopped == 0 && cli->options.dir == nullptr) {
        hint(HINT_DIR);
    }
    return EXIT_CODE_DONE;
}

static bool dev_open(struct dev *dev, const char *dir, bool create)
{
    if ((create && !make_directories(dir)) || realpath(dir, dev->dir) == nullptr) {
        complain(dir, strerror(errno));
        return false;
    }
    dev->given_dir = dir;
    unsigned count = create ? dev->count : NODES_MAX;
    for (unsigned i = 0; i < count; i++) {
        if (!node_open(dev, i + 1, create)) {
            return false;
        }
    }
    return path_of(dev->client_token, dev->dir, CLIENT_TOKEN);
}

/* Creates `dir` and its missing parents, like `mkdir -p -m 700`: the umask decides the mode of the
 * parents, since other programs may use them too. Returns false with errno set. */
static bool make_directories(const char *dir)
{
    char path[PATH_MAX];
    if (strlen(dir) >= sizeof path) {
        errno = ENAMETOOLONG;
        return false;
    }
    for (size_t len = strspn(dir, "/"); dir[len] != '\0';) {
        len += strcspn(dir + len, "/");
        len += strspn(dir + len, "/");
        (void)snprintf(path, sizeof path, "%.*s", (int)len, dir);
        if (mkdir(path, dir[len] == '\0' ? 0700 : 0777) != 0 && errno != EEXIST) {
            return false;
        }
    }
    return true;
}

/* People try Tenure inside their projects, where `git add` would find the CA's key and the token.
 * So this writes a .gitignore with `pattern`. One that is there already may be the user's: it stays
 * as it is, with a warning unless it covers the file or directory `secret`. One that cannot be
 * written is reported, but does not keep the cluster from starting. */
static void hide_from_git(const char *directory, const char *pattern, const char *secret)
{
    char path[PATH_MAX];
    if (!path_of(path, directory, ".gitignore")) {
        return;
    }
    if (access(path, F_OK) != 0) {
        (void)write_line(path, pattern);
    } else if (!is_ignored(path, secret)) {
        fprintf(stderr, "tenure: git may add the secret %s; put the line %s into ", secret,
                pattern);
        print_text(stderr, path);
        fputc('\n', stderr);
    }
}

/* True if the file `gitignore` excludes `name` in its own directory. As in git, the last line that
 * matches decides. Git's other sources of patterns are not read. */
static bool is_ignored(const char *gitignore, const char *name)
{
    FILE *file = fopen(gitignore, "re");
    if (file == nullptr) {
        return false;
    }
    bool ignored = false;
    char line[PATH_MAX];
    while (fgets(line, sizeof line, file) != nullptr) {
        line[strcspn(line, "\r\n")] = '\0';
        const char *pattern = line[0] == '!' ? line + 1 : line;
        pattern += strncmp(pattern, "**/", 3) == 0 ? 3 : strspn(pattern, "/");
        if (fnmatch(pattern, name, 0) == 0) {
            ignored = line[0] != '!';
        }
    }
    (void)fclose(file);
    return ignored;
}

static bool node_open(struct dev *dev, unsigned number, bool create)
{
    struct dev_node *node = &dev->nodes[number - 1];
    char name[16];
    (void)snprintf(name, sizeof name, "%u", number);
    if (!path_of(node->directory, dev->dir, name) ||
        !path_of(node->data, node->directory, "data") ||
        !path_of(node->log, node->directory, "log") ||
        !path_of(node->pid_file, node->directory, "pid") ||
        !path_of(node->address_file, node->directory, "address") ||
        !path_of(node->http_file, node->directory, "http-address") ||
        !path_of(node->redis_file, node->directory, "redis-address") ||
        !path_of(node->api_file, node->directory, "api-address") ||
        !path_of(node->identity, node->data, "identity") ||
        !path_of(node->token_file, node->directory, "join-token")) {
        return false;
    }
    if (!create && access(node->directory, F_OK) != 0) {
        return true; /* number stays 0: there is no such node */
    }
    node->number = number;
    node->joins = number > 1 && access(node->identity, F_OK) != 0;
    if (!create) {
        return true; /* such a node is not called, so its socket's path may have any length */
    }
    if (!choose_socket(dev, node)) {
        return false;
    }
    if ((mkdir(node->directory, 0700) != 0 && errno != EEXIST) ||
        (mkdir(node->data, 0700) != 0 && errno != EEXIST)) {
        complain(node->directory, strerror(errno));
        return false;
    }
    hide_from_git(node->directory, "*", "data");
    struct tenure_options options = {
        .socket = node->socket, .ns = TENURE_NAMESPACE_DEFAULT, .deadline_ms = WRITE_MS_MAX};
    struct tenure_failure failure;
    if (tenure_client_create(&options, &node->client, &failure) != TENURE_ERROR_NONE) {
        complain(node->socket, failure.message);
        return false;
    }
    return true;
}

/* The absolute path works from any directory. Where it is too long for a socket, the path as it was
 * given may still fit. Prints an error and returns false if neither does. */
static bool choose_socket(const struct dev *dev, struct dev_node *node)
{
    char name[32];
    (void)snprintf(name, sizeof name, "%u/api.sock", node->number);
    bool absolute_fits = strlen(dev->dir) + 1 + strlen(name) <= SOCKET_LEN_MAX;
    if (!path_of(node->socket, absolute_fits ? dev->dir : dev->given_dir, name)) {
        return false;
    }
    if (strlen(node->socket) > SOCKET_LEN_MAX) {
        complain("--dir must be shorter, or relative: a socket's path has at most 107 bytes",
                 node->socket);
        return false;
    }
    return true;
}

static bool path_of(char *out, const char *directory, const char *name)
{
    char path[PATH_MAX]; /* `directory` and `out` may be in the same struct */
    int len = snprintf(path, sizeof path, "%s/%s", directory, name);
    if (len < 0 || (size_t)len >= sizeof path) {
        complain("the path is too long", directory);
        return false;
    }
    memcpy(out, path, (size_t)len + 1);
    return true;
}

bool find_program(char *out)
{
    char own[PATH_MAX];
    ssize_t len = readlink("/proc/self/exe", own, sizeof own - 1);
    if (len > 0) {
        own[len] = '\0';
        char *name = strrchr(own, '/');
        if (name != nullptr) {
            *name = '\0';
            if (path_of(out, own, "tenured") && access(out, X_OK) == 0) {
                return true;
            }
        }
    }
    memcpy(out, "tenured", sizeof "tenured");
    return true;
}

/* Starts the node in the background, unless it is already running. Returns false on failure. */
static bool node_start(struct dev *dev, struct dev_node *node)
{
    node->pid = running_pid(node);
    if (node->pid != 0) {
        return true;
    }
    end_await(node);
    if (!read_line(node->address_file, node->address, sizeof node->address)) {
        memcpy(node->address, ANY_PORT, sizeof ANY_PORT);
    }
    choose_port(node->http_file, LOOPBACK, 0, node->http);
    if (dev->redis) {
        choose_port(node->redis_file, LOOPBACK, 0, node->redis);
    }
    if (dev->remote != nullptr) {
        choose_port(node->api_file, dev->remote, REMOTE_PORT + node->number - 1, node->api);
    } else if (dev->api) {
        choose_port(node->api_file, LOOPBACK, 0, node->api);
    }
    (void)fflush(stdout);
    pid_t pid = fork();
    if (pid < 0) {
        complain("fork", strerror(errno));
        return false;
    }
    if (pid == 0) {
        node_run(dev, node);
    }
    node->pid = pid;
    node->child = true;
    node->started = true;
    char line[32];
    (void)snprintf(line, sizeof line, "%ld", (long)pid);
    return write_line(node->pid_file, line);
}

/* Chooses the address of a client port on `ip`: the one that it had before, else the port `usual`.
 * If that is 0 or taken, the kernel chooses, since such a port is not worth a failed start. */
static void choose_port(const char *path, const char *ip, unsigned usual,
                        char out_address[TEXT_LEN_MAX])
{
    if (read_line(path, out_address, TEXT_LEN_MAX) && dev_address_is_free(out_address, ip)) {
        return;
    }
    (void)snprintf(out_address, TEXT_LEN_MAX, "%s:%u", ip, usual);
    if (!dev_address_is_free(out_address, ip)) {
        (void)snprintf(out_address, TEXT_LEN_MAX, "%s:0", ip);
    }
}

/* Runs in the child: detaches from the terminal, redirects output to the log, and executes
 * tenured. */
[[noreturn]] static void node_run(const struct dev *dev, const struct dev_node *node)
{
    (void)setsid();
    (void)signal(SIGPIPE, SIG_DFL);
    int nothing = open("/dev/null", O_RDONLY | O_CLOEXEC);
    int log = open(node->log, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    if (nothing < 0 || log < 0 || dup2(nothing, STDIN_FILENO) < 0 || dup2(log, STDOUT_FILENO) < 0 ||
        dup2(log, STDERR_FILENO) < 0) {
        _exit(127);
    }
    const char *how = !node->joins ? nullptr : dev->no_tls ? "--join" : "--join-file";
    execlp(dev->program, "tenured", "--data", node->data, "--socket", node->socket, "--listen",
           node->address, "--http", node->http, "--redis", node->redis, "--api", node->api,
           "--http-password-file", dev->password_file, "--redis-password-file",
           dev->redis ? dev->password_file : "", dev->no_tls ? "--no-tls" : "--tls", how,
           dev->no_tls ? dev->nodes[0].address : node->token_file, nullptr);
    fprintf(stderr, "cannot run %s: %s\n", dev->program, strerror(errno));
    _exit(127);
}

/* Waits until the node answers, then records its addresses. Prints an error and returns false if it
 * exits or the time runs out. */
static bool node_await(struct dev *dev, struct dev_node *node)
{
    char address[TEXT_LEN_MAX];
    while (!status_field(node, "address", address)) {
        if (!node_is_running(node)) {
            if (!node->started && node_start(dev, node)) {
                continue; /* it was already exiting when it was seen as running */
            }
            complain("the node exited; its log is", node->log);
            show_log(node);
            return false;
        }
        if (tenure_now_ns() >= dev->until_ns) {
            complain("the node did not answer in time; its log is", node->log);
            show_log(node);
            return false;
        }
        step_wait();
    }
    memcpy(node->address, address, sizeof address);
    if (!status_field(node, "http_address", node->http)) {
        node->http[0] = '\0';
    }
    if (dev->redis && !status_field(node, "redis_address", node->redis)) {
        complain("the node runs without a Redis port; use --stop first", node->directory);
        return false;
    }
    if (dev->api && !status_field(node, "api_address", node->api)) {
        complain("the node runs without a network port; use --stop first", node->directory);
        return false;
    }
    if (dev->remote != nullptr && !dev_address_is_on(node->api, dev->remote)) {
        complain("the node's network port has another address; use --stop first", node->api);
        return false;
    }
    return write_line(node->address_file, address) &&
           (!dev->api || write_line(node->api_file, node->api)) &&
           write_line(node->http_file, node->http) &&
           (!dev->redis || write_line(node->redis_file, node->redis));
}

static bool node_is_running(struct dev_node *node)
{
    int status = 0;
    if (node->child && waitpid(node->pid, &status, WNOHANG) == node->pid) {
        node->child = false;
        node->pid = 0;
        return false;
    }
    /* An unreaped child counts as running: before exec its command line is not the node's. */
    return node->child || running_pid(node) != 0;
}

/* Waits until every node is ready and the cluster has the wanted number of voters. Prints an error
 * and returns false if that fails. */
static bool cluster_await(struct dev *dev)
{
    unsigned wanted = dev->count >= VOTERS_WANTED ? VOTERS_WANTED : 1;
    for (unsigned i = 0; i < dev->count;) {
        struct dev_node *node = &dev->nodes[i];
        char ready[TEXT_LEN_MAX];
        if (status_field(node, "ready", ready) && strcmp(ready, "yes") == 0) {
            i++;
            continue;
        }
        if (!node_is_running(node) || tenure_now_ns() >= dev->until_ns) {
            complain("the node did not become ready in time; its log is", node->log);
            show_log(node);
            return false;
        }
        step_wait();
    }
    while (voters_of(dev) < wanted) {
        if (tenure_now_ns() >= dev->until_ns) {
            complain(
                "the cluster has fewer voters than wanted; see `tenure members` and the logs in",
                dev->dir);
            return false;
        }
        step_wait();
    }
    return true;
}

static unsigned voters_of(struct dev *dev)
{
    struct tenure_reply *reply = nullptr;
    unsigned voters = 0;
    if (tenure_members(dev->nodes[0].client, &poll_call, &reply, nullptr) != TENURE_ERROR_NONE) {
        return 0;
    }
    for (size_t i = 0; i < reply->field_count; i++) {
        const struct tenure_field *field = &reply->fields[i];
        if (strcmp(field->name, "role") == 0 && field->text != nullptr &&
            strcmp(field->text, "voter") == 0) {
            voters++;
        }
    }
    tenure_reply_free(reply);
    return voters;
}

/* Copies a field of the node's status to `out_text`, a boolean as "yes" or "no". Returns false if
 * the call fails or the field is missing or empty. */
static bool status_field(struct dev_node *node, const char *name, char *out_text)
{
    struct tenure_reply *reply = nullptr;
    bool found = false;
    if (tenure_status(node->client, &poll_call, &reply, nullptr) != TENURE_ERROR_NONE) {
        return false;
    }
    for (size_t i = 0; i < reply->field_count && !found; i++) {
        const struct tenure_field *field = &reply->fields[i];
        if (strcmp(field->name, name) == 0) {
            const char *flag = field->number != 0 ? "yes" : "no";
            (void)snprintf(out_text, TEXT_LEN_MAX, "%s",
                           field->text != nullptr ? field->text : flag);
            found = out_text[0] != '\0';
        }
    }
    tenure_reply_free(reply);
    return found;
}

/* Returns the pid in the node's pid file if that process has the node's data directory on its
 * command line, and otherwise 0. */
static pid_t running_pid(const struct dev_node *node)
{
    char arguments[4 * PATH_MAX];
    pid_t pid = filed_pid(node);
    size_t len = arguments_of(pid, arguments, sizeof arguments);
    for (size_t at = 0; at < len; at += strlen(arguments + at) + 1) {
        if (strcmp(arguments + at, node->data) == 0) {
            return pid;
        }
    }
    return 0;
}

/* Returns the pid in the node's pid file, or 0 if there is none. */
static pid_t filed_pid(const struct dev_node *node)
{
    char line[32];
    uint64_t pid = 0;
    bool valid = read_line(node->pid_file, line, sizeof line) && parse_u64(line, &pid);
    return valid && pid <= INT32_MAX ? (pid_t)pid : 0;
}

/* Reads a process's command line, with a NUL after each argument. Returns its length, which is 0 if
 * the process is exiting or gone. */
static size_t arguments_of(pid_t pid, char *out, size_t size)
{
    char path[64];
    (void)snprintf(path, sizeof path, "/proc/%ld/cmdline", (long)pid);
    FILE *file = pid == 0 ? nullptr : fopen(path, "re");
    size_t len = 0;
    if (file != nullptr) {
        len = fread(out, 1, size - 1, file);
        (void)fclose(file);
    }
    out[len] = '\0';
    return len;
}

/* Waits for the node's previous process to finish exiting. A killed process loses its command line
 * first and its lock on the data directory last. The wait is bounded, since the process may never
 * be reaped. */
static void end_await(const struct dev_node *node)
{
    char first[2];
    pid_t pid = filed_pid(node);
    for (uint64_t waited_ms = 0; waited_ms < ENDING_MS_MAX; waited_ms += STEP_MS) {
        if (pid == 0 || kill(pid, 0) != 0 || arguments_of(pid, first, sizeof first) > 0) {
            return;
        }
        step_wait();
    }
}

/* Reads the first line of a file, without its newline. Returns false if it is missing or empty. */
static bool read_line(const char *path, char *out, size_t size)
{
    FILE *file = fopen(path, "re");
    if (file == nullptr) {
        return false;
    }
    bool there = fgets(out, (int)size, file) != nullptr;
    (void)fclose(file);
    if (there) {
        out[strcspn(out, "\n")] = '\0';
    }
    return there && out[0] != '\0';
}

static bool write_line(const char *path, const char *line)
{
    FILE *file = fopen(path, "we");
    bool written = file != nullptr && fprintf(file, "%s\n", line) > 0;
    if (file != nullptr && fclose(file) != 0) {
        written = false;
    }
    if (!written) {
        complain(path, strerror(errno));
    }
    return written;
}

/* Prints the end of the node's log, up to 2 KiB, to standard error. */
static void show_log(const struct dev_node *node)
{
    char tail[2048];
    FILE *file = fopen(node->log, "re");
    if (file == nullptr) {
        return;
    }
    /* In a shorter file the seek fails, and reading starts at the beginning. */
    (void)fseek(file, -(long)(sizeof tail - 1), SEEK_END);
    size_t len = fread(tail, 1, sizeof tail - 1, file);
    (void)fclose(file);
    for (size_t at = 0; at < len;) {
        size_t end = at;
        while (end < len && tail[end] != '\n') {
            end++;
        }
        print_bytes(stderr, tail + at, end - at);
        fputc('\n', stderr);
        at = end + 1;
    }
}

static void step_wait(void)
{
    (void)poll(nullptr, 0, STEP_MS);
}

/* Prints the nodes. The URLs go to standard error, since programs expect one line of output for
 * each node. */
static void show(const struct cli *cli, const struct dev *dev)
{
    json_t *nodes = cli->options.json ? json_array() : nullptr;
    char url[URL_LEN_MAX];
    for (unsigned i = 0; i < dev->count; i++) {
        const struct dev_node *node = &dev->nodes[i];
        if (nodes == nullptr) {
            printf("node %u: socket ", node->number);
            print_text(stdout, node->socket);
            fputs(" address ", stdout);
            print_text(stdout, node->address);
            printf(" pid %ld\n", (long)node->pid);
            continue;
        }
        json_t *object = json_object();
        json_set(object, "node", json_number(node->number));
        json_set(object, "socket", json_text(node->socket));
        json_set(object, "address", json_text(node->address));
        json_set(object, "pid", json_number((uint64_t)node->pid));
        json_set(object, "http_address", json_text(node->http));
        if (dev->redis) {
            redis_url(dev, node, url);
            json_set(object, "redis_url", json_text(url));
        }
        if (dev->api) {
            json_set(object, "api_address", json_text(node->api));
        }
        json_array_append_new(nodes, object);
    }
    if (nodes != nullptr) {
        json_t *object = json_object();
        json_set(object, "nodes", nodes);
        json_print(object);
    } else if (dev->nodes[0].http[0] != '\0') {
        (void)fflush(stdout);
        dashboard_url(dev, &dev->nodes[0], url);
        fputs("dashboard: ", stderr);
        print_text(stderr, url);
        fputc('\n', stderr);
    }
    if (nodes == nullptr && dev->redis) {
        (void)fflush(stdout);
        redis_url(dev, &dev->nodes[0], url);
        fputs("Redis locks: ", stderr);
        print_text(stderr, url);
        fputc('\n', stderr);
    }
    if (nodes == nullptr && dev->api) {
        show_network_ports(dev);
    }
    if (screen_is_used(cli)) {
        print_export(dev->nodes[0].socket);
    }
}

/* The URL has the password, so that one click opens the page. */
static void dashboard_url(const struct dev *dev, const struct dev_node *node, char *out_url)
{
    (void)snprintf(out_url, URL_LEN_MAX, "http://dev:%s@%s/", dev->password, node->http);
}

static void redis_url(const struct dev *dev, const struct dev_node *node, char *out_url)
{
    (void)snprintf(out_url, URL_LEN_MAX, "redis://default:%s@%s/0", dev->password, node->redis);
}

static void show_network_ports(const struct dev *dev)
{
    (void)fflush(stdout);
    if (dev->remote != nullptr) {
        fputs("On another host, copy the secret ", stderr);
        print_text(stderr, dev->client_token);
        fputs(" and run:\n  export TENURE_SOCKET='tenure://", stderr);
    } else {
        fputs("network ports: ", stderr);
    }
    for (unsigned i = 0; i < dev->count; i++) {
        fputs(i == 0 ? "" : ",", stderr);
        print_text(stderr, dev->nodes[i].api);
    }
    fputs(dev->remote != nullptr ? "?token_file=" CLIENT_TOKEN "'\n" : "\n", stderr);
}

/* Prints a line that sets TENURE_SOCKET, quoted so that it can be pasted into a shell whatever the
 * path contains. */
static void print_export(const char *socket)
{
    fputs("The cluster is ready. To use it from this shell:\n  export TENURE_SOCKET='", stdout);
    for (const char *at = socket; *at != '\0';) {
        size_t len = strcspn(at, "'\\");
        print_bytes(stdout, at, len);
        at += len;
        if (*at != '\0') {
            printf("'\\%c'", *at++);
        }
    }
    puts("'");
}
