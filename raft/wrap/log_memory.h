/* Memory for the entries of libraft's log, apart from malloc's heap.
 *
 * The log of a large table grows by tens of megabytes while a snapshot is written. In the heap its
 * entries would lie between the leases and leave holes, which malloc keeps and which malloc_trim
 * returns all in one turn of the loop. Entries are freed in the order of their arrival, so here
 * they fill one chunk after the other, and an empty chunk goes back to the kernel.
 *
 * There is one for a process, and it has no lock: only a process that runs a single replica may
 * enable it. Until then, and while all chunks are full, entries come from libraft's heap. */
#ifndef RAFT_WRAP_LOG_MEMORY_H_
#define RAFT_WRAP_LOG_MEMORY_H_

#include <stddef.h>
#include <stdint.h>

#define LOG_MEMORY_CHUNK_LEN   ((size_t)1024 * 1024)
#define LOG_MEMORY_CHUNK_COUNT 128u

/* At most one empty chunk of the memory for log entries is returned to the kernel in this
 * period. */
#define LOG_MEMORY_PERIOD_NS 20000000u

/* Makes libraft allocate its log entries from dedicated chunks of memory, apart from malloc's heap,
 * for the rest of the process. Call it before libraft has started a thread. Further calls do
 * nothing. No CHECK: the module sees neither threads nor replicas. */
void log_memory_enable(void);

/* Gives the kernel back one chunk of the memory for log entries, if one has been empty for
 * `retained_ns`. Call it in each event loop iteration. It needs no timer, since even an idle node
 * has several iterations a second. */
void log_memory_turn(uint64_t now_ns, uint64_t retained_ns);

#endif
