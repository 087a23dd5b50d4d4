/* Writes down what a gateway asks, what it is answered, and until when it believes to have a key.
 *
 * Lines are as tests/checker/README.md wants them, and go to the file $GATEWAY_HISTORY. Calls are
 * seen by themselves, also those of the keeper's and the teardowns' threads: the linker puts
 * functions of the recorder before the library's. Each call is written when it is asked, as
 * UNKNOWN, and again under the same `call` when it has ended; so a process that is killed has said
 * what may come of it. */
#ifndef TESTS_CHAOS_GATEWAY_RECORDER_H_
#define TESTS_CHAOS_GATEWAY_RECORDER_H_

#include <stdint.h>

/* Asks until when (tenure_now_ns; 0: it is not) the key may be believed to be ours, and writes down
 * what was believed since the last look. To be called often, by one thread. */
void recorder_look(const char *key, uint64_t (*until_ns)(void *ctx), void *ctx);

/* The keeper has said that the lease with this token is lost for good. */
void recorder_told(const char *key, uint64_t token);

#endif
