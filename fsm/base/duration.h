/* Durations as people type and read them: 500ms, 1.5s, 1m30s, 24h, 30d. */
#ifndef FSM_BASE_DURATION_H_
#define FSM_BASE_DURATION_H_

#include <stdint.h>

/* A formatted duration. It is returned by value, so that `duration_exact(ms).text` can be an
 * argument of printf. */
struct duration_text {
    char text[40];
};

/* Parses one or more terms, each a decimal number and a unit (d, h, m, s, ms), largest unit first.
 * False for anything else, for a fraction of a millisecond and for a sum that does not fit. */
bool duration_parse(const char *text, uint64_t *out_ms);

/* Formats a duration without rounding, so that duration_parse reads it back as `ms`. For limits and
 * settings. */
struct duration_text duration_exact(uint64_t ms);

/* Formats a duration, rounded down for readability: 850ms, 4.2s, 29s, 3m12s, 5h3m, 12d4h. For
 * ages. */
struct duration_text duration_rough(uint64_t ms);

#endif
