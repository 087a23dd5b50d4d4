/* The keeper's thread writes the atomic fields, and the main thread does all else. */
#include "client/cli/hold/lease_news.h"

#include <poll.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/eventfd.h>

#define TAKEN_MS 1000u /* the timeout of lease_news_was_taken() */
#define CAUSE_MS 500u  /* the timeout of lease_news_explain_loss() */

static struct tenure_reply *ask_why(const struct lease_news *news, uint64_t deadline_ms);

bool lease_news_init(struct lease_news *news, struct tenure_client *client, const char *key,
                     bool has_keeper)
{
    *news = (struct lease_news){.client = client, .key = key};
    news->fd = has_keeper ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    return !has_keeper || news->fd >= 0;
}

void lease_news_begin(struct lease_news *news, uint64_t token)
{
    news->token = token;
}

void lease_news_on_event(void *ctx, const struct tenure_event *event)
{
    struct lease_news *news = ctx;
    atomic_store(&news->kept_token, event->verdict.token);
    atomic_store(&news->cause, tenure_event_cause(event, nullptr));
    atomic_store(&news->is_in_jeopardy, event->kind == TENURE_EVENT_JEOPARDY);
    atomic_store(&news->is_loss_reported, event->kind == TENURE_EVENT_LOST);
    if (event->kind == TENURE_EVENT_LOST) {
        (void)eventfd_write(news->fd, 1);
    }
}

int lease_news_fd(const struct lease_news *news)
{
    return news->fd;
}

uint64_t lease_news_token(const struct lease_news *news)
{
    return max_u64(news->token, atomic_load(&news->kept_token));
}

void lease_news_tell_new_token(struct lease_news *news)
{
    uint64_t token = lease_news_token(news);
    if (token > max_u64(news->token, news->told_token)) {
        news->told_token = token;
        fprintf(stderr,
                "tenure: REESTABLISHED token=%llu: the cluster lost the lease, as in a restore or "
                "purge. The command goes on with the old TENURE_TOKEN=%llu. Restart it if it "
                "uses that token.\n",
                (unsigned long long)token, (unsigned long long)news->token);
    }
}

bool lease_news_was_taken(const struct lease_news *news)
{
    struct tenure_reply *reply = news->fd >= 0 ? ask_why(news, TAKEN_MS) : nullptr;
    bool was_taken = false;
    for (size_t i = 0; reply != nullptr && i < reply->field_count && !was_taken; i++) {
        const struct tenure_field *field = &reply->fields[i];
        was_taken = strcmp(field->name, "cause") == 0 && strcmp(field->text, "taken") == 0;
    }
    tenure_reply_free(reply);
    return was_taken;
}

void lease_news_explain_loss(const struct lease_news *news)
{
    struct tenure_reply *reply = ask_why(news, CAUSE_MS);
    bool is_cut_off = reply == nullptr && atomic_load(&news->is_in_jeopardy);
    bool has_ended =
        reply != nullptr && reply->field_count > 0 && strcmp(reply->fields[0].text, "ended") == 0;
    if (has_ended && news->fd >= 0 && !atomic_load(&news->is_loss_reported)) {
        /* After a pause this thread may run first, and only the keeper's knows of the pause. */
        (void)poll(&(struct pollfd){.fd = news->fd, .events = POLLIN}, 1, CAUSE_MS);
    }
    const char *cause = is_cut_off ? "unreachable" : atomic_load(&news->cause);
    const char *taker = "";
    for (size_t i = 0; has_ended && i < reply->row_len; i++) {
        const struct tenure_field *field = &reply->fields[i];
        taker = strcmp(field->name, "taker") == 0 ? field->text : taker;
        if (strcmp(field->name, "cause") == 0 &&
            (cause == nullptr || strcmp(field->text, "expired") != 0)) {
            cause = field->text; /* The keeper knows better why a lease has expired. */
        }
    }
    if (cause == nullptr && reply != nullptr && reply->lease_count > 0 &&
        reply->leases[0].token == lease_news_token(news)) {
        cause = "a renewal came too late, and the lease was about to expire";
    }
    if (cause != nullptr) {
        fputs("tenure: cause: ", stderr);
        print_text(stderr, strcmp(cause, "paused") == 0 ? "this process was paused for too long"
                           : strcmp(cause, "unreachable") == 0
                               ? "no node was reached that could renew it"
                               : cause);
        fputs(taker[0] != '\0' ? " by " : "", stderr);
        print_text(stderr, taker);
        fputc('\n', stderr);
    }
    tenure_reply_free(reply);
}

/* Returns the node's account of the lease, or NULL if no answer comes. */
static struct tenure_reply *ask_why(const struct lease_news *news, uint64_t deadline_ms)
{
    const struct tenure_item item = {
        .key = news->key, .has_if_token = true, .if_token = lease_news_token(news)};
    const struct tenure_call call = {.deadline_ms = deadline_ms, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    (void)tenure_why(news->client, &call, &reply, nullptr);
    return reply;
}
