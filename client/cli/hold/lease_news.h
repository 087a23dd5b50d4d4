/* What has happened to the lease of a `hold` since its grant, and how that is told to the user. */
#ifndef CLIENT_CLI_HOLD_LEASE_NEWS_H_
#define CLIENT_CLI_HOLD_LEASE_NEWS_H_

#include "client/cli/cli.h"

/* The fields are private. */
struct lease_news {
    struct tenure_client *client;
    const char *key;
    uint64_t token;              /* that of the grant */
    _Atomic uint64_t kept_token; /* the keeper's latest, which is newer after a re-establishment */
    uint64_t told_token;         /* the last of those that was printed */
    _Atomic(const char *) cause; /* of a loss, according to the keeper's latest event */
    _Atomic bool is_in_jeopardy; /* the command is then stopped before the keeper reports LOST */
    _Atomic bool is_loss_reported;
    int fd;
};

/* Borrows `client` and `key`. A teardown marker has no keeper. Returns false if out of files. */
bool lease_news_init(struct lease_news *news, struct tenure_client *client, const char *key,
                     bool has_keeper);

/* Records the token of a new grant. */
void lease_news_begin(struct lease_news *news, uint64_t token);

/* The keeper's callback, with a struct lease_news as `ctx`. */
void lease_news_on_event(void *ctx, const struct tenure_event *event);

/* Returns an eventfd that becomes readable when the lease is lost, or -1 without a keeper. */
int lease_news_fd(const struct lease_news *news);

/* Returns the newest token that the lease is known to have had. */
uint64_t lease_news_token(const struct lease_news *news);

/* Prints a notice once if the lease has been re-established under a new token. */
void lease_news_tell_new_token(struct lease_news *news);

/* Asks the node whether a `take` has ended the lease. Returns false if no answer comes. */
bool lease_news_was_taken(const struct lease_news *news);

/* Prints why the lease was lost, if that is known. It asks the node: stop the command first. */
void lease_news_explain_loss(const struct lease_news *news);

#endif
