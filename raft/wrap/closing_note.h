/* The closing note tells a segment that libraft has shortened from one that has lost its end.
 *
 * Libraft closes an open segment in two steps: it cuts off the unused bytes, and renames the file.
 * After a kill between them, the short segment would look damaged. So during both steps an empty
 * file stands beside it, whose name has the segment's new length. Every release removes that file
 * at its start, as it does any temporary file. */
#ifndef RAFT_WRAP_CLOSING_NOTE_H_
#define RAFT_WRAP_CLOSING_NOTE_H_

#include <stddef.h>

#define CLOSING_NOTE_NAME_LEN 64u

/* Stores the name of the note for the open segment `segment`, which is being cut to `len` bytes. */
void closing_note_name(const char *segment, size_t len, char out_name[CLOSING_NOTE_NAME_LEN]);

#endif
