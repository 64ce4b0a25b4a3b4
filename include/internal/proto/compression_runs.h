/* compression_runs.h: saves most attempts to compress data that does not compress, such as images
 * or encrypted values. The node and the client both use it.
 *
 * A *text* is a block of records or a single value. After a run of a collection's texts has not
 * compressed, only every COMPRESSION_SAMPLE_INTERVAL-th text is tried. One success ends that, so
 * fewer than that many compressible texts stay raw. Each collection has a run of its own: one must
 * neither cost another its compression, nor learn anything about its values. */
#ifndef KHO_INTERNAL_PROTO_COMPRESSION_RUNS_H
#define KHO_INTERNAL_PROTO_COMPRESSION_RUNS_H

#include <internal/base/base.h>
#include <internal/base/mutation.h>

enum {
    COMPRESSION_SAMPLE_INTERVAL = 16,
    COMPRESSION_COLLECTIONS = 32,
    /* Texts of other sizes are always tried, and belong to no run. A smaller one often fails only
     * for its size, and the attempt is cheap. The attempt on a larger one ends after these bytes
     * (value_codec.h), and much space would be lost if it stayed raw. */
    COMPRESSION_RUN_BYTES_MIN = 4 << 10,
    COMPRESSION_RUN_BYTES_MAX = 64 << 10
};

/* A zeroed struct is ready for use. */
struct compression_runs {
    struct compression_run {
        uint64_t collection;
        uint32_t raw_texts; /* consecutive texts that have stayed raw */
    } runs[COMPRESSION_COLLECTIONS];
};

/* Returns the run to which a text of `raw_len` bytes belongs, or NULL if there is none.
 * `collection` is any number that identifies its collection. The run is valid until the next
 * call. */
static inline struct compression_run *compression_run_of(struct compression_runs *runs,
                                                         uint64_t collection, uint32_t raw_len)
{
    if (raw_len < COMPRESSION_RUN_BYTES_MIN || raw_len > COMPRESSION_RUN_BYTES_MAX)
        return NULL;

    if (KHO_MUTATION(collections_share_run))
        collection = 0;
    struct compression_run *run = &runs->runs[collection % COMPRESSION_COLLECTIONS];
    if (run->collection != collection)
        *run = (struct compression_run){.collection = collection};
    return run;
}

/* Returns true if the next text should be tried. NULL is allowed. */
static inline bool compression_run_tries(const struct compression_run *run)
{
    if (run == NULL || run->raw_texts < COMPRESSION_SAMPLE_INTERVAL)
        return true;
    return run->raw_texts % COMPRESSION_SAMPLE_INTERVAL == 0 && !KHO_MUTATION(compression_given_up);
}

/* Notes the outcome for a text, also if it was not tried. NULL is allowed. */
static inline void compression_run_note(struct compression_run *run, bool is_compressed)
{
    if (run != NULL)
        run->raw_texts = is_compressed ? 0 : run->raw_texts + 1;
}

#endif
