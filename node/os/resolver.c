/* The loop and a lookup's thread share one struct look_up. Normally the resolver owns it, joins the
 * thread and frees it. If the resolver is closed first, the thread frees it. The resulting
 * addresses carry the endpoint's port. */
#include "node/os/resolver.h"

#include <netdb.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

struct look_up {
    struct endpoint endpoint;
    pthread_t thread;
    bool has_thread;
    pthread_mutex_t mutex;     /* protects `resolver`, `done`, `code` and `addresses` */
    struct resolver *resolver; /* where to report the result; NULL once that is closed */
    bool done;
    int code;                   /* return value of getaddrinfo() */
    struct addrinfo *addresses; /* result of getaddrinfo(); NULL on failure */
};

struct resolver {
    uv_async_t bell;
    struct look_up *look_up; /* the running lookup, or NULL */
    resolver_cb on_found;
    void *ctx;
};

static void *run(void *ctx);
static void on_bell(uv_async_t *bell);
static unsigned take_addresses(const struct addrinfo *results, uint16_t port,
                               struct address out_found[RESOLVER_FOUND_MAX]);
static void finish(struct look_up *look_up);
static void look_up_destroy(struct look_up *look_up);
static void on_closed(uv_handle_t *handle);

struct resolver *resolver_create(struct loop *loop, resolver_cb on_found, void *ctx)
{
    struct resolver *resolver = xcalloc(1, sizeof *resolver);
    resolver->on_found = on_found;
    resolver->ctx = ctx;
    CHECK(uv_async_init(loop_uv(loop), &resolver->bell, on_bell) == 0);
    resolver->bell.data = resolver;
    return resolver;
}

/* Runs the lookup on a new thread, which inherits the signal mask of the loop thread. */
void resolver_look_up(struct resolver *resolver, const struct endpoint *endpoint)
{
    CHECK(resolver->look_up == nullptr && endpoint->name[0] != '\0');
    struct look_up *look_up = xcalloc(1, sizeof *look_up);
    CHECK(pthread_mutex_init(&look_up->mutex, nullptr) == 0);
    look_up->endpoint = *endpoint;
    look_up->resolver = resolver;
    resolver->look_up = look_up;
    look_up->has_thread = pthread_create(&look_up->thread, nullptr, run, look_up) == 0;
    if (!look_up->has_thread) {
        look_up->code = EAI_AGAIN;
        look_up->done = true;
        (void)uv_async_send(&resolver->bell);
    }
}

bool resolver_is_busy(const struct resolver *resolver)
{
    return resolver->look_up != nullptr;
}

void resolver_close(struct resolver *resolver)
{
    struct look_up *look_up = resolver->look_up;
    if (look_up != nullptr) {
        (void)pthread_mutex_lock(&look_up->mutex);
        bool done = look_up->done;
        look_up->resolver = nullptr;
        if (!done) {
            (void)pthread_detach(look_up->thread);
        }
        (void)pthread_mutex_unlock(&look_up->mutex); /* the thread may now free look_up */
        if (done) {
            finish(look_up);
        }
    }
    uv_close((uv_handle_t *)&resolver->bell, on_closed);
}

/* --- the thread of one look-up */

static void *run(void *ctx)
{
    struct look_up *look_up = ctx;
    const struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
    struct addrinfo *addresses = nullptr;
    int code = getaddrinfo(look_up->endpoint.name, nullptr, &hints, &addresses);
    (void)pthread_mutex_lock(&look_up->mutex);
    look_up->code = code;
    look_up->addresses = code == 0 ? addresses : nullptr;
    look_up->done = true;
    bool awaited = look_up->resolver != nullptr;
    if (awaited) {
        (void)uv_async_send(&look_up->resolver->bell); /* the mutex keeps the handle open */
    }
    (void)pthread_mutex_unlock(&look_up->mutex);
    if (!awaited) {
        look_up_destroy(look_up);
    }
    return nullptr;
}

/* --- the loop's side */

static void on_bell(uv_async_t *bell)
{
    struct resolver *resolver = bell->data;
    struct look_up *look_up = resolver->look_up;
    CHECK(look_up != nullptr); /* each lookup signals exactly once */
    struct address found[RESOLVER_FOUND_MAX];
    (void)pthread_mutex_lock(&look_up->mutex);
    CHECK(look_up->done);
    int code = look_up->code;
    unsigned count = take_addresses(look_up->addresses, look_up->endpoint.address.port, found);
    (void)pthread_mutex_unlock(&look_up->mutex);
    finish(look_up);
    resolver->look_up = nullptr;
    resolver->on_found(resolver->ctx, found, count,
                       code == 0 ? "it has no address" : gai_strerror(code));
}

static unsigned take_addresses(const struct addrinfo *results, uint16_t port,
                               struct address out_found[RESOLVER_FOUND_MAX])
{
    unsigned count = 0;
    for (const struct addrinfo *at = results; at != nullptr && count < RESOLVER_FOUND_MAX;
         at = at->ai_next) {
        struct address address = {.v6 = at->ai_family == AF_INET6, .port = port};
        if (address.v6) {
            const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)at->ai_addr;
            memcpy(address.ip, &v6->sin6_addr, sizeof v6->sin6_addr);
        } else if (at->ai_family == AF_INET) {
            const struct sockaddr_in *v4 = (const struct sockaddr_in *)(const void *)at->ai_addr;
            memcpy(address.ip, &v4->sin_addr, sizeof v4->sin_addr);
        } else {
            continue;
        }
        out_found[count++] = address;
    }
    return count;
}

/* Joins the thread of a completed lookup, which is about to exit, and frees the lookup. */
static void finish(struct look_up *look_up)
{
    if (look_up->has_thread) {
        (void)pthread_join(look_up->thread, nullptr);
    }
    look_up_destroy(look_up);
}

static void look_up_destroy(struct look_up *look_up)
{
    if (look_up->addresses != nullptr) {
        freeaddrinfo(look_up->addresses);
    }
    (void)pthread_mutex_destroy(&look_up->mutex);
    free(look_up);
}

static void on_closed(uv_handle_t *handle)
{
    free(handle->data);
}
