/* "Did you mean ...?": picks the candidate that is closest to a mistyped word. */
#ifndef FSM_BASE_SUGGEST_H_
#define FSM_BASE_SUGGEST_H_

#include <stddef.h>

/* Start with {.typed = word}. All texts are borrowed. */
struct suggestion {
    const char *typed;
    const char *best; /* NULL: nothing was close enough */
    size_t distance;  /* of `best` */
};

/* Makes `name` the best if `word` is close to what was typed, and closer than all before it. */
void suggestion_consider(struct suggestion *suggestion, const char *word, const char *name);

/* The same for a word that destroys something. It is close only if it was typed exactly, with two
 * neighbours swapped, or without one inner letter. Other edits often give a word with a meaning of
 * its own: "leader" and "lease" are not "leave". */
void suggestion_consider_strictly(struct suggestion *suggestion, const char *word,
                                  const char *name);

#endif
