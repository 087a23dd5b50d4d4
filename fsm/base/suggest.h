/* "Did you mean ...?": picks the candidate that is closest to a mistyped word. */
#ifndef FSM_BASE_SUGGEST_H_
#define FSM_BASE_SUGGEST_H_

#include <stddef.h>

/* The search for the candidate closest to a mistyped word. Initialize it with {.typed = word}. All
 * strings are borrowed. */
struct suggestion {
    const char *typed;
    const char *best; /* the closest candidate so far; NULL if none was close enough */
    size_t distance;  /* edit distance of the best candidate from `typed` */
};

/* Compares the candidate `word` with the typed word. If it is close, and closer than all earlier
 * candidates, sets `best` to `name`. */
void suggestion_consider(struct suggestion *suggestion, const char *word, const char *name);

/* Like suggestion_consider, for a candidate that is a destructive command. It is suggested only if
 * the user typed `word` exactly, with two neighbouring letters swapped, or without one inner
 * letter. Other edits often give a word with a meaning of its own: "leader" and "lease" are not
 * "leave". */
void suggestion_consider_strictly(struct suggestion *suggestion, const char *word,
                                  const char *name);

#endif
