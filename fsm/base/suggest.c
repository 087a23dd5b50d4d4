/* Closeness is the edit distance, where swapping two neighbours is one edit (optimal string
 * alignment). */
#include "fsm/base/suggest.h"

#include <string.h>

#include "fsm/base/units.h"

#define WORD_LEN_MAX   32u /* no command or option is longer */
#define PREFIX_LEN_MIN 3u

static size_t edit_distance(const char *a, const char *b);

void suggestion_consider(struct suggestion *suggestion, const char *word, const char *name)
{
    const char *typed = suggestion->typed + strspn(suggestion->typed, "-");
    word += strspn(word, "-");
    size_t len = strlen(typed);
    if (len > WORD_LEN_MAX || strlen(word) > WORD_LEN_MAX) {
        return;
    }
    size_t allowed = len <= 4 ? 1 : 2;
    size_t distance = edit_distance(typed, word);
    if (len >= PREFIX_LEN_MIN && strncmp(typed, word, len) == 0) {
        distance = min_u64(distance, 1);
    }
    if (distance <= allowed && (suggestion->best == nullptr || distance < suggestion->distance)) {
        suggestion->best = name;
        suggestion->distance = distance;
    }
}

void suggestion_consider_strictly(struct suggestion *suggestion, const char *word, const char *name)
{
    const char *typed = suggestion->typed + strspn(suggestion->typed, "-");
    const char *rest = word + strspn(word, "-");
    size_t same = 0;
    while (typed[same] != '\0' && typed[same] == rest[same]) {
        same++;
    }
    typed += same;
    rest += same;
    bool both_go_on = typed[0] != '\0' && rest[0] != '\0';
    bool lacks_letter = both_go_on && same > 0 && strcmp(typed, rest + 1) == 0;
    bool is_swapped = both_go_on && typed[0] == rest[1] && typed[1] == rest[0] &&
                      strcmp(typed + 2, rest + 2) == 0;
    if (strcmp(typed, rest) == 0 || lacks_letter || is_swapped) {
        suggestion_consider(suggestion, word, name);
    }
}

static size_t edit_distance(const char *a, const char *b)
{
    size_t a_len = strlen(a);
    size_t b_len = strlen(b);
    size_t edits[WORD_LEN_MAX + 1][WORD_LEN_MAX + 1] = {{0}};
    for (size_t i = 0; i <= a_len; i++) {
        for (size_t j = 0; j <= b_len; j++) {
            if (i == 0 || j == 0) {
                edits[i][j] = i + j;
                continue;
            }
            size_t least = edits[i - 1][j - 1] + (a[i - 1] == b[j - 1] ? 0 : 1);
            least = min_u64(least, min_u64(edits[i - 1][j], edits[i][j - 1]) + 1);
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1]) {
                least = min_u64(least, edits[i - 2][j - 2] + 1);
            }
            edits[i][j] = least;
        }
    }
    return edits[a_len][b_len];
}
