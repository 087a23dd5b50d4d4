/* snapshot save: fetches the snapshot part by part into an output file (output_file.h). */
#include "client/cli/cli.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "client/cli/output_file.h"
#include "client/cli/screen.h"

struct saving {
    struct cli *cli;
    const char *path;
    struct output_file *file;
    uint64_t len; /* bytes written so far */
    uint64_t index;
    uint64_t clock_ms;
};

static enum exit_code fetch(struct saving *saving);
static enum exit_code report_refusal(const struct saving *saving,
                                     const struct tenure_failure *failure);
static void print_summary(const struct saving *saving, FILE *out);
static enum exit_code fail(const struct saving *saving);

enum exit_code command_snapshot_save(struct cli *cli)
{
    if (cli->options.arg_count != 1) {
        return usage_error(cli, "name one file to save the snapshot in", nullptr);
    }
    struct saving saving = {.cli = cli, .path = cli->options.args[0]};
    bool to_stdout = names_standard_output(saving.path);
    if (to_stdout && isatty(STDOUT_FILENO)) {
        return usage_error(cli, "a snapshot is binary: redirect standard output, or name a file",
                           nullptr);
    }
    saving.file = output_file_open(saving.path);
    if (saving.file == nullptr) {
        return errno == ENAMETOOLONG ? usage_error(cli, "the path is too long", saving.path)
                                     : fail(&saving);
    }
    enum exit_code code = fetch(&saving);
    if (code == EXIT_CODE_DONE && !output_file_commit(saving.file)) {
        code = fail(&saving);
    }
    output_file_close(saving.file);
    if (code == EXIT_CODE_DONE) {
        print_summary(&saving, to_stdout ? stderr : stdout);
    }
    return code;
}

static enum exit_code fetch(struct saving *saving)
{
    struct tenure_cluster_call call = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    /* A large table takes long to encode, but a lost quorum should be reported as soon as ever. */
    if (!saving->cli->options.has_deadline) {
        if (tenure_count(saving->cli->client, nullptr, &reply, &failure) ==
            TENURE_ERROR_UNAVAILABLE) {
            return report_refusal(saving, &failure);
        }
        tenure_reply_free(reply);
        call.deadline_ms = DEADLINE_MS_MAX;
    }
    uint64_t whole = 0;
    do {
        call.offset = saving->len;
        if (tenure_snapshot(saving->cli->client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            screen_progress_end(saving->len > 0);
            return report_refusal(saving, &failure);
        }
        bool written = output_file_write(saving->file, reply->data, reply->data_len);
        bool empty = reply->data_len == 0;
        call.snapshot = reply_number(reply, "snapshot");
        whole = reply_number(reply, "bytes");
        saving->len += reply->data_len;
        saving->index = reply->index;
        saving->clock_ms = reply->clock_ms;
        tenure_reply_free(reply);
        if (!written || empty) {
            int error = empty ? EPROTO : errno;
            screen_progress_end(call.offset > 0);
            errno = error;
            return fail(saving);
        }
        if (call.offset > 0 || saving->len < whole) { /* one part needs no progress */
            screen_progress("Saving the snapshot", saving->len, whole);
        }
    } while (saving->len < whole);
    screen_progress_end(call.offset > 0);
    return EXIT_CODE_DONE;
}

/* Saving needs a quorum, because without one no node can tell whether its table is the newest. An
 * operator wants a backup most when the quorum is lost, so that failure names another way. */
static enum exit_code report_refusal(const struct saving *saving,
                                     const struct tenure_failure *failure)
{
    enum exit_code code = report_failure(saving->cli, failure);
    if (strcmp(failure->status, "NO_LEADER") == 0 || strcmp(failure->status, "NO_QUORUM") == 0) {
        fputs("A new snapshot needs a quorum. Without one, copy the newest raft/snapshot-* file "
              "of the data directory, which may be old: see backup.md, \"Without a quorum\".\n",
              stderr);
    }
    return code;
}

static void print_summary(const struct saving *saving, FILE *out)
{
    if (screen_is_used(saving->cli)) {
        fputs("Saved the snapshot as ", out);
        print_name(out, saving->path);
        fprintf(out, ": %llu bytes, up to log index %llu.\n", (unsigned long long)saving->len,
                (unsigned long long)saving->index);
        return;
    }
    if (!saving->cli->options.json) {
        print_key(out, saving->path);
        fprintf(out, " bytes=%llu index=%llu\n", (unsigned long long)saving->len,
                (unsigned long long)saving->index);
        return;
    }
    json_t *object = json_object();
    json_set(object, "file", json_text(saving->path));
    json_set(object, "bytes", json_number(saving->len));
    json_set(object, "index", json_number(saving->index));
    json_set(object, "clock_ms", json_number(saving->clock_ms));
    json_print_to(out, object);
}

/* Reports the error in errno as a failure to write the output file, and returns the exit code. */
static enum exit_code fail(const struct saving *saving)
{
    int error = errno;
    bool is_missing = error == ENOENT || error == ENOTDIR;
    struct tenure_failure failure = {.error = TENURE_ERROR_INTERNAL, .status = "IO"};
    if (is_missing) {
        failure = (struct tenure_failure){.error = TENURE_ERROR_INVALID, .status = "INVALID"};
    }
    (void)snprintf(failure.message, sizeof failure.message, "cannot write %.300s: %s", saving->path,
                   is_missing ? "its directory does not exist; create it first" : strerror(error));
    return report_failure(saving->cli, &failure);
}
