/* Stands in front of the getaddrinfo() of the C library, whose names of parameters it keeps. */
#include "tests/node/silent_name.h"

#include <dlfcn.h>
#include <netdb.h>
#include <semaphore.h>
#include <string.h>

static struct {
    sem_t asked;
    sem_t answered;
} silent;

[[gnu::constructor]] static void prepare(void)
{
    (void)sem_init(&silent.asked, 0, 0);
    (void)sem_init(&silent.answered, 0, 0);
}

[[gnu::visibility("default")]] int getaddrinfo(const char *name, const char *service,
                                               const struct addrinfo *req, struct addrinfo **pai)
{
    int (*next)(const char *, const char *, const struct addrinfo *, struct addrinfo **) = nullptr;
    if (name != nullptr && strcmp(name, SILENT_NAME) == 0) {
        (void)sem_post(&silent.asked);
        (void)sem_wait(&silent.answered);
        return EAI_NONAME;
    }
    void *found = dlsym(RTLD_NEXT, "getaddrinfo");
    memcpy(&next, &found, sizeof next);
    return next(name, service, req, pai);
}

void silent_name_wait(void)
{
    (void)sem_wait(&silent.asked);
}

void silent_name_answer(void)
{
    (void)sem_post(&silent.answered);
}
