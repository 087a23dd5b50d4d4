/* A client with a keeper that takes orders on standard input, and answers each with one line:
 *
 *     take|claim|renew|release KEY TTL_MS DEADLINE_MS [WAIT_MS]    OUTCOME TOKEN
 *     cancel KEY TTL_MS DEADLINE_MS [WAIT_MS]    the same, for a claim that is cancelled at once
 *     acquire KEY TTL_MS DEADLINE_MS WAIT_MS     the same; further input cancels it
 *     keep KEY TTL_MS DEADLINE_MS       the same, for a claim through the keeper
 *     cancel-keep KEY TTL_MS DEADLINE_MS    the same, cancelled at once
 *     owner KEY                         the cluster clock of this read
 *     holds KEY                         1 or 0, and the number of losses that the keeper reported
 *     node                              the id of its node
 *     crowd COUNT                       the failures among COUNT takes in each of four threads and
 *                                       of the children that are forked meanwhile
 *     fork                              1 if a child can take a key, 0 if not. It is forked while
 *                                       OpenSSL cleans up after a thread
 *     child                             the milliseconds that a child needs for exit(). It is
 *                                       forked while a thread decrypts a reply
 *     exit KEY                          exits; an exit handler releases KEY, and answers
 *     interrupt                         exits while a thread decrypts a reply; that handler answers
 *                                       1 if the thread has got on meanwhile, and 0 if not
 *     linger MS                         exits after MS with its keeper running; that handler sleeps
 *
 * An error is answered with its name, status and message. Usage: remote_client URL [WAY]
 * The exit handler is registered with atexit(), or is a destructor if WAY is `destructor`. If WAY
 * is `openssl`, the program has OpenSSL clean up at exit, and the handler runs after that. */
#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/tenure.h"
#include "fsm/base/check.h"

#define THREAD_COUNT 4
#define LINGER_MS    100
#ifdef __SANITIZE_ADDRESS__ /* whose allocator hangs a child if another thread was in it */
#define CHILD_COUNT 0
#else
#define CHILD_COUNT 4
#endif

struct program {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    _Atomic unsigned losses;
    _Atomic unsigned failures;
    uint64_t count;
};

static struct program *exiting; /* for the exit handler */
static const char *exiting_key;
static bool is_lingering;
static bool has_destructor;
static thread_local bool is_ending; /* this thread's next free in OpenSSL is slow */
static atomic_bool is_freeing;
static thread_local bool is_slow; /* this thread pauses when it next decrypts */
static atomic_bool is_decrypting;
static atomic_bool has_decrypted;
static bool is_interrupting;

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct program *program = ctx;
    program->losses += event->kind == TENURE_EVENT_LOST ? 1 : 0;
}

static bool take_once(struct program *program)
{
    const struct tenure_item item = {.key = "crowd"};
    const struct tenure_call call = {
        .ttl_ms = 1000, .deadline_ms = 30000, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    bool granted = tenure_take(program->client, &call, &reply, nullptr) == TENURE_ERROR_NONE &&
                   reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED;
    tenure_reply_free(reply);
    return granted;
}

static void *take_often(void *ctx)
{
    struct program *program = ctx;
    for (uint64_t i = 0; i < program->count; i++) {
        program->failures += take_once(program) ? 0 : 1;
    }
    return nullptr;
}

static void run_crowd(struct program *program, uint64_t count)
{
    pthread_t threads[THREAD_COUNT];
    program->count = count;
    for (unsigned i = 0; i < THREAD_COUNT; i++) {
        CHECK(pthread_create(&threads[i], nullptr, take_often, program) == 0);
    }
    for (int i = 0; i < CHILD_COUNT; i++) {
        pid_t child = fork();
        if (child == 0) {
            _exit(take_once(program) ? 0 : 1);
        }
        int status = -1;
        program->failures += waitpid(child, &status, 0) == child && status == 0 ? 0 : 1;
    }
    for (unsigned i = 0; i < THREAD_COUNT; i++) {
        CHECK(pthread_join(threads[i], nullptr) == 0);
    }
    (void)printf("%u\n", (unsigned)program->failures);
}

/* Replaces OpenSSL's function, which the library calls before it decrypts. */
void ERR_clear_error(void)
{
    while (ERR_get_error() != 0) {
    }
    if (is_slow) {
        is_slow = false;
        is_decrypting = true;
        (void)poll(nullptr, 0, 500);
        has_decrypted = true;
    }
}

static void *take_slowly(void *ctx)
{
    is_slow = take_once(ctx);
    CHECK(is_slow && take_once(ctx));
    return nullptr;
}

/* Returns a thread that has just paused inside OpenSSL. */
static pthread_t start_decrypting(struct program *program)
{
    pthread_t thread;
    CHECK(pthread_create(&thread, nullptr, take_slowly, program) == 0);
    while (!is_decrypting) {
        (void)poll(nullptr, 0, 1);
    }
    return thread;
}

static void time_child(struct program *program)
{
    pthread_t thread = start_decrypting(program);
    uint64_t began_ns = tenure_now_ns();
    pid_t child = fork();
    if (child == 0) {
        if (CHILD_COUNT > 0) {
            exit(0);
        }
        _exit(0);
    }
    int status = -1;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    (void)printf("%" PRIu64 "\n", (tenure_now_ns() - began_ns) / 1000000);
    CHECK(pthread_join(thread, nullptr) == 0);
}

static void free_slowly(void *memory, const char *, int)
{
    if (is_ending) {
        is_ending = false;
        is_freeing = true;
        (void)poll(nullptr, 0, 500);
    }
    free(memory);
}

static void *take_and_end(void *ctx)
{
    is_ending = take_once(ctx);
    return nullptr;
}

static void fork_beside_thread(struct program *program)
{
    pthread_t thread;
    CHECK(pthread_create(&thread, nullptr, take_and_end, program) == 0);
    while (!is_freeing) {
        (void)poll(nullptr, 0, 1);
    }
    pid_t child = fork();
    if (child == 0) {
        (void)alarm(30);
        _exit(CHILD_COUNT == 0 || take_once(program) ? 0 : 1);
    }
    int status = -1;
    CHECK(pthread_join(thread, nullptr) == 0 && waitpid(child, &status, 0) == child);
    (void)printf("%d\n", status == 0);
}

static void run_call(struct program *program, const char *verb, const struct tenure_call *call)
{
    struct tenure_client *client = program->client;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    const struct tenure_permit_call ask = {.call = *call};
    enum tenure_error error =
        strcmp(verb, "take") == 0      ? tenure_take(client, call, &reply, &failure)
        : strcmp(verb, "claim") == 0   ? tenure_claim(client, call, &reply, &failure)
        : strcmp(verb, "acquire") == 0 ? tenure_acquire(client, &ask, &reply, &failure)
        : strcmp(verb, "renew") == 0   ? tenure_renew(client, call, &reply, &failure)
        : strcmp(verb, "release") == 0 ? tenure_release(client, call, &reply, &failure)
        : strcmp(verb, "owner") == 0   ? tenure_owner(client, call, &reply, &failure)
        : strcmp(verb, "keep") == 0 ? tenure_keeper_claim(program->keeper, call, &reply, &failure)
                                    : tenure_status(client, nullptr, &reply, &failure);
    if (error != TENURE_ERROR_NONE) {
        (void)printf("%s %s %s\n", tenure_error_name(error), failure.status, failure.message);
        return;
    }
    if (reply->outcome_count == 1) {
        (void)printf("%s %" PRIu64 "\n", tenure_outcome_name(reply->outcomes[0].kind),
                     reply->outcomes[0].token);
    } else if (strcmp(verb, "owner") == 0) {
        (void)printf("%" PRIu64 "\n", reply->clock_ms);
    }
    for (size_t i = 0; i < reply->field_count; i++) {
        if (strcmp(reply->fields[i].name, "node_id") == 0) {
            (void)printf("%s\n", reply->fields[i].text);
        }
    }
    tenure_reply_free(reply);
}

static void release_at_exit(void)
{
    if (is_interrupting) {
        (void)printf("%d\n", (int)has_decrypted);
    }
    if (is_lingering) {
        (void)poll(nullptr, 0, LINGER_MS);
    }
    if (exiting != nullptr) {
        const struct tenure_item item = {.key = exiting_key};
        run_call(exiting, "release",
                 &(struct tenure_call){.deadline_ms = 30000, .items = &item, .item_count = 1});
        tenure_client_destroy(exiting->client);
    }
}

[[gnu::destructor]] static void release_in_destructor(void)
{
    if (has_destructor) {
        release_at_exit();
    }
}

static ssize_t release_in_flush(void *, const char *, size_t len)
{
    release_at_exit();
    return (ssize_t)len;
}

/* OpenSSL 3 cleans up in an atexit handler, and OpenSSL 4 in its destructor if it was asked to.
 * exit() flushes the streams after both, so a stream's write function is the handler. */
static void release_after_cleanup(void)
{
    FILE *last = fopencookie(nullptr, "w", (cookie_io_functions_t){.write = release_in_flush});
    CHECK(last != nullptr && fputc('.', last) == '.' && OPENSSL_init_ssl(0, nullptr) == 1);
    CHECK(OPENSSL_VERSION_MAJOR < 4 || atexit(OPENSSL_cleanup) == 0);
}

static uint64_t next_number(char **rest)
{
    const char *word = strtok_r(nullptr, " \n", rest);
    return word != nullptr ? strtoull(word, nullptr, 10) : 0;
}

static void obey(struct program *program, char *line)
{
    char *rest = nullptr;
    const char *verb = strtok_r(line, " \n", &rest);
    const struct tenure_item item = {.key = strtok_r(nullptr, " \n", &rest)};
    struct tenure_call call = {.items = &item, .item_count = 1};
    call.ttl_ms = next_number(&rest);
    call.deadline_ms = next_number(&rest);
    call.wait_ms = next_number(&rest);
    if (strcmp(verb, "keep") == 0 && program->keeper == nullptr) {
        const struct tenure_keeper_options options = {.on_event = on_event, .ctx = program};
        CHECK(tenure_keeper_create(program->client, &options, &program->keeper, nullptr) ==
              TENURE_ERROR_NONE);
    }
    if (strcmp(verb, "crowd") == 0) {
        run_crowd(program, strtoull(item.key, nullptr, 10));
    } else if (strcmp(verb, "fork") == 0) {
        fork_beside_thread(program);
    } else if (strcmp(verb, "child") == 0) {
        time_child(program);
    } else if (strcmp(verb, "exit") == 0) {
        exiting = program;
        exiting_key = item.key;
        exit(0);
    } else if (strcmp(verb, "interrupt") == 0) {
        is_interrupting = true;
        CHECK(pthread_detach(start_decrypting(program)) == 0);
        exit(0);
    } else if (strcmp(verb, "linger") == 0) {
        is_lingering = true;
        (void)poll(nullptr, 0, (int)strtol(item.key, nullptr, 10));
        exit(0);
    } else if (strcmp(verb, "holds") == 0) {
        (void)printf("%d %u\n", tenure_keeper_holds(program->keeper, nullptr, item.key),
                     (unsigned)program->losses);
    } else if (strcmp(verb, "cancel") == 0 || strcmp(verb, "cancel-keep") == 0) {
        call.cancel_fd = eventfd(1, EFD_CLOEXEC);
        run_call(program, strcmp(verb, "cancel") == 0 ? "claim" : "keep", &call);
        (void)close(call.cancel_fd);
    } else if (strcmp(verb, "acquire") == 0) {
        call.cancel_fd = dup(STDIN_FILENO);
        run_call(program, verb, &call);
        (void)close(call.cancel_fd);
    } else {
        run_call(program, verb, &call);
    }
}

int main(int argc, char **argv)
{
    struct program program = {0};
    CHECK(argc >= 2 && CRYPTO_set_mem_functions(nullptr, nullptr, free_slowly) == 1);
    if (argc == 2) {
        CHECK(atexit(release_at_exit) == 0);
    } else if (strcmp(argv[2], "destructor") == 0) {
        has_destructor = true;
    } else {
        release_after_cleanup();
    }
    const struct tenure_options options = {.socket = argv[1]};
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    CHECK(tenure_client_create(&options, &program.client, nullptr) == TENURE_ERROR_NONE);
    CHECK(chdir("/") == 0); /* a relative token file must still be found */
    char line[1024];
    while (fgets(line, sizeof line, stdin) != nullptr) {
        obey(&program, line);
    }
    tenure_keeper_destroy(program.keeper);
    tenure_client_destroy(program.client);
    return 0;
}
