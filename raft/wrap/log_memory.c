/* Libraft copies each entry into its log with entryCopy, which the linker replaces (`--wrap`,
 * CMakeLists.txt), and frees it through its heap. All chunks lie in one mapping, so an address
 * shows whether it belongs to a chunk. The pool's threads free other memory only, and never touch
 * the chunks. */
#include "raft/wrap/log_memory.h"

#include <raft.h>
#include <string.h>
#include <sys/mman.h>

#include "fsm/base/check.h"

#define MAPPING_LEN (LOG_MEMORY_CHUNK_COUNT * LOG_MEMORY_CHUNK_LEN)
#define ENTRY_ALIGN 8u

struct chunk {
    uint32_t entry_count;
    /* The bytes handed out from this chunk; 0 once its pages were returned to the kernel. */
    size_t used_len;
    /* When a log entry in this chunk of memory was last freed. */
    uint64_t freed_ns;
};

static struct {
    /* The start of the memory mapping from which log entries are allocated; NULL until
     * log_memory_enable(). */
    uint8_t *base;
    struct raft_heap heap;
    void (*free_other)(void *data, void *memory);
    struct chunk chunks[LOG_MEMORY_CHUNK_COUNT];
    size_t filling_idx;
    /* When log_memory_turn() last looked for unused memory to return to the kernel. */
    uint64_t now_ns;
} log_memory;

/* The wrapper that the linker substitutes for entryCopy(), and libraft's original. */
int on_entry_copy(const struct raft_entry *entry,
                  struct raft_entry *out_copy) __asm__("__wrap_entryCopy");
int real_entry_copy(const struct raft_entry *entry,
                    struct raft_entry *out_copy) __asm__("__real_entryCopy");

static uint8_t *allocate(size_t len);
static bool begin_chunk(void);
static void on_free(void *data, void *memory);

void log_memory_enable(void)
{
    if (log_memory.base != nullptr) {
        return;
    }
    void *base = mmap(nullptr, MAPPING_LEN, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (base == MAP_FAILED) {
        return;
    }
    (void)madvise(base, MAPPING_LEN, MADV_NOHUGEPAGE); /* an idle node touches a few pages */
    log_memory.base = base;
    log_memory.heap = *raft_heap_get();
    log_memory.free_other = log_memory.heap.free;
    log_memory.heap.free = on_free;
    raft_heap_set(&log_memory.heap);
}

void log_memory_turn(uint64_t now_ns, uint64_t retained_ns)
{
    if (log_memory.base == nullptr || now_ns < log_memory.now_ns + LOG_MEMORY_PERIOD_NS) {
        return;
    }
    log_memory.now_ns = now_ns;
    for (size_t idx = 0; idx < LOG_MEMORY_CHUNK_COUNT; idx++) {
        struct chunk *chunk = &log_memory.chunks[idx];
        if (chunk->entry_count == 0 && chunk->used_len > 0 &&
            now_ns >= chunk->freed_ns + retained_ns) {
            (void)madvise(log_memory.base + idx * LOG_MEMORY_CHUNK_LEN, LOG_MEMORY_CHUNK_LEN,
                          MADV_DONTNEED);
            chunk->used_len = 0;
            return;
        }
    }
}

[[gnu::used]] int on_entry_copy(const struct raft_entry *entry, struct raft_entry *out_copy)
{
    uint8_t *bytes = allocate(entry->buf.len);
    if (bytes == nullptr) {
        return real_entry_copy(entry, out_copy);
    }
    memcpy(bytes, entry->buf.base, entry->buf.len);
    *out_copy = (struct raft_entry){
        .term = entry->term, .type = entry->type, .buf = {.base = bytes, .len = entry->buf.len}};
    return 0;
}

/* Allocates `len` bytes for a log entry from the chunk of memory that is being filled. Returns NULL
 * if the allocator is disabled or full, or the length does not suit it; the caller then uses
 * libraft's heap. */
static uint8_t *allocate(size_t len)
{
    if (log_memory.base == nullptr || len == 0 || len > LOG_MEMORY_CHUNK_LEN) {
        return nullptr;
    }
    len = (len + ENTRY_ALIGN - 1) / ENTRY_ALIGN * ENTRY_ALIGN;
    if (log_memory.chunks[log_memory.filling_idx].used_len + len > LOG_MEMORY_CHUNK_LEN &&
        !begin_chunk()) {
        return nullptr;
    }
    struct chunk *chunk = &log_memory.chunks[log_memory.filling_idx];
    size_t at = log_memory.filling_idx * LOG_MEMORY_CHUNK_LEN + chunk->used_len;
    chunk->used_len += len;
    chunk->entry_count++;
    return log_memory.base + at;
}

/* Selects an empty chunk of memory for the next log entries, preferably one whose pages are still
 * resident. Returns false if no chunk is empty. */
static bool begin_chunk(void)
{
    struct chunk *best = nullptr;
    for (size_t idx = 0; idx < LOG_MEMORY_CHUNK_COUNT; idx++) {
        struct chunk *chunk = &log_memory.chunks[idx];
        if (chunk->entry_count == 0 && (best == nullptr || chunk->used_len > best->used_len)) {
            best = chunk;
        }
    }
    if (best == nullptr) {
        return false;
    }
    best->used_len = 0;
    log_memory.filling_idx = (size_t)(best - log_memory.chunks);
    return true;
}

static void on_free(void *data, void *memory)
{
    size_t at = (uintptr_t)memory - (uintptr_t)log_memory.base;
    if (at >= MAPPING_LEN) {
        log_memory.free_other(data, memory);
        return;
    }
    struct chunk *chunk = &log_memory.chunks[at / LOG_MEMORY_CHUNK_LEN];
    CHECK(chunk->entry_count > 0);
    chunk->entry_count--;
    chunk->freed_ns = log_memory.now_ns;
}
