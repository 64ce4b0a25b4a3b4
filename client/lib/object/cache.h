/* cache.h: reads an object at any offset, as the parser of an archive or a PDF does. It keeps the
 * chunks that were used last, and reads ahead while the reads are sequential. store.h has the
 * common rules.
 *
 * A caller that streams one known range uses the reader of read.h, which copies nothing and can
 * work with the memory of one chunk. */
#ifndef KHO_CLIENT_LIB_OBJECT_CACHE_H
#define KHO_CLIENT_LIB_OBJECT_CACHE_H

#include "client/lib/object/read.h"

enum { OBJECT_CACHE_CHUNKS = 8 };

/* A chunk that has been requested. A zeroed struct is a free slot. */
struct object_cached_chunk {
    uint64_t start, end; /* its offsets in the object */
    uint64_t last_use;   /* the cache's `uses` at that time */
    uint64_t tag;        /* of its get, or 0 once `completion` has the bytes */
    struct kho_completion completion;
};

/* Its members are private. A *streak* is a series of reads, each of which begins near the end of
 * the previous one. */
struct object_cache {
    struct object_store *store;
    const struct object *object;
    struct object_cached_chunk chunks[OBJECT_CACHE_CHUNKS];
    uint64_t uses;
    uint64_t streak_start, streak_end; /* `streak_end` is 0 until a read has succeeded */
    bool has_jumped;                   /* the current streak is not the first */
};

/* Prepares an empty cache, without any I/O. `object` is borrowed until object_cache_fini(). */
void object_cache_init(struct object_cache *cache, struct object_store *store,
                       const struct object *object);
/* Copies up to `capacity` bytes from `offset` to `buffer`. It neither copies nor reads ahead beyond
 * `end`, which must lie after `offset` and within the object. Returns the number of bytes, which
 * all belong to one chunk, or an error as for object_reader_next(). A failed call may be repeated.
 */
int object_cache_read(struct object_cache *cache, uint64_t offset, uint64_t end, void *buffer,
                      size_t capacity);
/* Cancels the gets in flight, and frees the chunks. A zeroed struct is allowed. */
void object_cache_fini(struct object_cache *cache);

#endif
