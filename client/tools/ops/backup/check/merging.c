/* merging.c: see merging.h.
 *
 * Failure: the merged point gets its name only once it is complete and durable. The points that it
 * supersedes stay until the caller has verified it. */
#include "client/tools/ops/backup/check/merging.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/policy/entries.h"

/* The cost of opening a larger point is negligible beside that of its records. */
enum { POINT_BYTES_MAX = 16 << 20, RUN_POINTS_MIN = 64, RUN_BYTES_MAX = 1 << 30 };

struct merging {
    struct point_indexer *indexer;
    bool (*proceed)(void *arg);
    void *arg;
    int status; /* of the writes */
};

/* Returns true if the point is small, and if the merged one would have its master key. */
static bool is_mergeable(const struct catalog_entry *entry, struct point *ret_point)
{
    const struct keyring *keyring = entry->keyring;
    if (entry->full || entry->first_number != entry->number ||
        catalog_header(entry, ret_point, NULL) != 0)
        return false;
    if (ret_point->pieces > 0 || ret_point->size > POINT_BYTES_MAX)
        return false;
    return keyring->count == 0
               ? !ret_point->encrypted
               : ret_point->encrypted && ret_point->key_id == key_id_short(&keyring->keys[0].id);
}

size_t merging_find(const struct catalog_entry **first, const struct catalog_entry *end)
{
    while (*first < end) {
        struct point point;
        uint64_t bytes = 0, dataset = 0;
        size_t count = 0;
        while (*first + count < end && bytes < RUN_BYTES_MAX &&
               is_mergeable(*first + count, &point) && (count == 0 || point.dataset == dataset)) {
            dataset = point.dataset;
            bytes += point.size;
            count++;
        }

        if (count >= RUN_POINTS_MIN)
            return count;
        *first += count > 0 ? count : 1;
    }
    return 0;
}

static bool block_cb(void *arg, const struct point_block *block)
{
    struct merging *merging = arg;
    for (size_t i = 0; merging->status == 0 && i < block->count; i++)
        merging->status = point_indexer_add(merging->indexer, &block->records[i]);
    return merging->status == 0 && merging->proceed(merging->arg);
}

/* Returns the separator that the point's collection has in its map, or -1. */
static int separator_of(const struct point_reader *reader)
{
    struct kho_policy policy = {};
    const struct kho_collection_info *collection = NULL;
    if (policy_from_map(reader->map.bytes, reader->map.len, &policy) == 0)
        collection = policy_collection(&policy, reader->point.collection);
    const int separator = collection != NULL ? collection->separator : -1;
    policy_fini(&policy);
    return separator;
}

/* Writes the file `path` with this header, and with the map of `last`. A failed write sets
 * merging->status, and a failed read is described. */
static int write_file(struct merging *merging, const struct point_chain *run,
                      const struct point_reader *last, const char *path, struct ops_error *error)
{
    const struct keyring *keyring = run->first->keyring;
    struct encrypted_writer *encrypter = NULL;
    struct point_writer writer = {};
    struct atomic_file file;
    int rc = merging->status = atomic_file_open_for_job(&file, path);
    if (rc != 0)
        return rc;

    char *index = catalog_index_path(path, 0);
    if (run->point.encrypted)
        rc = encrypted_writer_create(keyring, file.out, ENCRYPTED_HEADER_LAST, &encrypter);
    if (rc == 0)
        rc = point_writer_init(&writer,
                               encrypter != NULL ? encrypted_writer_stream(encrypter) : file.out,
                               &run->point, &last->map);
    if (rc == 0)
        rc = point_indexer_create(&writer, keyring, separator_of(last), index, &merging->indexer);

    const int read = rc == 0 ? catalog_read_chain(run, block_cb, merging, NULL, error) : 0;
    rc = rc != 0 ? rc : merging->status != 0 ? merging->status : read;
    if (rc == 0)
        rc = point_indexer_flush(merging->indexer);
    if (rc == 0)
        rc = point_writer_end(&writer);

    rc = point_indexer_destroy(merging->indexer, index, encrypted_writer_destroy(encrypter, rc));
    rc = atomic_file_close(&file, rc);
    point_writer_fini(&writer);
    free(index);
    merging->status = read == 0 ? rc : merging->status;
    return rc;
}

int merging_write(const struct catalog *catalog, const struct catalog_entry *first, size_t count,
                  bool (*proceed)(void *arg), void *arg, struct ops_error *error)
{
    struct merging merging = {.proceed = proceed, .arg = arg};
    struct point_chain run = {.first = first, .last = first + count - 1};
    struct catalog_file last = {};
    struct point oldest;
    int rc = catalog_header(first, &oldest, error);
    if (rc == 0)
        rc = catalog_file_open(&last, run.last, error);

    if (rc == 0) {
        /* With the last point's id and cursor, it is the parent of the point that follows. */
        run.point = last.reader.point;
        run.point.parent = oldest.parent;
        run.point.from = oldest.from;
        run.point.records = run.point.size = 0;

        char *path = catalog_merged_path(catalog, &run.point, first->number);
        rc = write_file(&merging, &run, &last.reader, path, error);
        if (merging.status != 0)
            ops_fail(error, rc, "cannot write %s: %s", path, kho_strerror(rc));
        free(path);
    }
    catalog_file_close(&last);
    return rc;
}
