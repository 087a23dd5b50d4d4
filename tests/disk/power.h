/* Power cuts: records what is not synced yet, and undoes a part of that in the data directory.
 *
 * The model is that of tests/cluster/support/power_cut.py. A file's bytes and length are certain
 * after a sync of the file, and a name after a sync of its directory. Of the other changes of
 * names, those up to some moment survive. Of the other bytes, any sectors do.
 *
 * The records outlast a kill, as the kernel's cache does. */
#ifndef TESTS_DISK_POWER_H_
#define TESTS_DISK_POWER_H_

/* Call it once, before the first fork. Removed files are kept in the directory `attic`, which is
 * borrowed and must be on the file system of the data directory. */
void power_init(const char *attic);

/* Begins a seed, with an empty attic. Unless the power `may_fail`, nothing is recorded. */
void power_reset(bool may_fail);
bool power_may_fail(void);

/* Call these just before the change. A name is relative to the directory `dir`, as in openat(). */
void power_note_open(int dir, const char *name, int flags);
void power_note_rename(int from_dir, const char *from, int to_dir, const char *to);
void power_note_unlink(int dir, const char *name);
void power_note_write(int fd);

/* Makes the changes of a file, or of a directory's names, certain. */
void power_note_sync(int fd);

/* Leaves the data directory as a power cut might. Call it between two lives. */
void power_cut(void);

#endif
