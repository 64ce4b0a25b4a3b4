/* point_index.c: see point_index.h.
 *
 * A run is as large as the file is so far, within bounds, so that a small point needs little
 * memory. The filters are written as the blocks end, and only the table stays in memory.
 *
 * Failure: a search verifies the table and the filters that it uses before it returns any block.
 * They are authenticated if the point is encrypted, and otherwise have checksums. */
#include "client/tools/ops/backup/repository/point_index.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/hash.h>
#include <internal/security/openssl_cipher.h>

#include "client/lib/object/store.h"
#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/copy/remote.h"

enum { BUCKET_BITS = 12, BUCKETS = 1 << BUCKET_BITS };
enum { FILTER_BYTES = 1280, FILTER_PROBES = 4, FILTER_STORED = ENVELOPE_HEADER + FILTER_BYTES };
enum { TABLE_ROWS_AT = ENVELOPE_HEADER + 12, TABLE_ROW = 20 };
enum { RUN_BYTES_MIN = 256 << 10, RUN_BYTES_MAX = 32 << 20 };
enum { BATCH_BLOCKS = 8 }; /* filters are written in batches, and an index needs a full one */
enum { PREFETCH_RECORDS = 8, PREFETCH_BYTES_MAX = 1024, CACHE_LINE_BYTES = 64 };

/* A row of the table. */
struct row {
    uint64_t offset, counter;
    uint16_t low, high;
};

static uint64_t hash_group(const char *key, size_t key_len, int separator)
{
    const char *end = separator >= 0 ? memchr(key, separator, key_len) : NULL;
    return XXH3_64bits(key, end != NULL ? (size_t)(end - key) : key_len);
}

/* In the key of a chunk, the separator and the byte FF follow the object's name. */
static uint64_t hash_key(const char *key, size_t key_len)
{
    const char *end = memchr(key, 0xFF, key_len);
    return XXH3_64bits(key, end != NULL && end > key ? (size_t)(end - key) - 1 : key_len);
}

static uint16_t bucket_of(uint64_t group_hash)
{
    return (uint16_t)(group_hash >> (64 - BUCKET_BITS));
}

static uint32_t filter_bit(uint64_t hash, uint32_t probe)
{
    return ((uint32_t)hash + probe * (uint32_t)(hash >> 32)) % (FILTER_BYTES * 8);
}

static void filter_add(uint8_t *filter, uint64_t hash)
{
    for (uint32_t probe = 0; probe < FILTER_PROBES; probe++)
        filter[filter_bit(hash, probe) / 8] |= (uint8_t)(1u << filter_bit(hash, probe) % 8);
}

static bool filter_may_have(const uint8_t *filter, uint64_t hash)
{
    for (uint32_t probe = 0; probe < FILTER_PROBES; probe++)
        if ((filter[filter_bit(hash, probe) / 8] & 1u << filter_bit(hash, probe) % 8) == 0)
            return false;
    return true;
}

/* --- Envelopes -------------------------------------------------------------------------------- */

struct seal {
    const struct keyring *keyring;
    struct cipher *cipher; /* NULL if the point is not encrypted */
    uint8_t associated[16];
};

static int seal_init(struct seal *seal, const struct keyring *keyring, const struct point *point)
{
    *seal = (struct seal){.keyring = keyring};
    return point->encrypted ? openssl_cipher_create(&seal->cipher) : 0;
}

/* Sets the associated data for the next envelope. */
static void seal_bind(struct seal *seal, uint64_t first, uint64_t second)
{
    kho_store64(seal->associated, first);
    kho_store64(seal->associated + 8, second);
}

static uint64_t seal_checksum(const struct seal *seal, const uint8_t *envelope, size_t size)
{
    return XXH3_64bits_withSeed(envelope + ENVELOPE_HEADER, size - ENVELOPE_HEADER,
                                XXH3_64bits(seal->associated, sizeof seal->associated));
}

static void seal_close(const struct seal *seal, uint8_t *envelope, size_t size)
{
    const struct crypto_bytes associated = {seal->associated, sizeof seal->associated};
    if (seal->cipher != NULL)
        envelope_close(seal->cipher, seal->keyring, associated, envelope, size - ENVELOPE_HEADER);
    else
        kho_store64(envelope, seal_checksum(seal, envelope, size));
}

/* Reads an envelope, and opens it in place. */
static int seal_read(const struct seal *seal, int fd, size_t offset, uint8_t *envelope, size_t size)
{
    const struct crypto_bytes associated = {seal->associated, sizeof seal->associated};
    ssize_t got = pread(fd, envelope, size, (off_t)offset);
    if (got != (ssize_t)size)
        return got < 0 ? -EIO : KHO_ECHECKSUM;
    if (seal->cipher == NULL)
        return kho_load64(envelope) == seal_checksum(seal, envelope, size) ? 0 : KHO_ECHECKSUM;
    return envelope_open(seal->cipher, seal->keyring, associated, envelope, size - ENVELOPE_HEADER,
                         envelope + ENVELOPE_HEADER);
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Describes a record of the run. */
struct run_entry {
    uint32_t offset;
    uint16_t bucket, prefetch_bytes;
};

struct point_indexer {
    struct point_writer *writer;
    int separator;
    const char *path;
    struct seal seal;
    uint64_t salt;
    struct atomic_file file; /* `out` is NULL until the first batch is full */
    struct point_buffer run;
    struct run_entry *entries; /* in the order of `run` */
    size_t entry_count;
    struct row *rows;
    size_t row_count;
    uint8_t batch[BATCH_BLOCKS][FILTER_STORED]; /* the filters of the last `batched` rows */
    size_t batched;
};

int point_indexer_create(struct point_writer *writer, const struct keyring *keyring, int separator,
                         const char *path, struct point_indexer **ret_indexer)
{
    struct point_indexer *indexer = abort_if_null(calloc(1, sizeof *indexer));
    indexer->writer = writer;
    indexer->separator = separator;
    indexer->path = path;
    indexer->salt = remote_random_id();
    int rc = seal_init(&indexer->seal, keyring, &writer->point);
    if (rc != 0) {
        free(indexer);
        return rc;
    }

    /* A growing buffer would be copied many times. Pages take no memory until they are used. */
    indexer->run.bytes = abort_if_null(malloc(RUN_BYTES_MAX));
    indexer->run.capacity = RUN_BYTES_MAX;
    *ret_indexer = indexer;
    return 0;
}

static int write_envelope(struct point_indexer *indexer, uint8_t *envelope, size_t size)
{
    seal_close(&indexer->seal, envelope, size);
    return fwrite(envelope, size, 1, indexer->file.out) == 1 ? 0 : -errno;
}

static int write_batch(struct point_indexer *indexer)
{
    const struct row *rows = indexer->rows + indexer->row_count - indexer->batched;
    int rc =
        indexer->file.out == NULL ? atomic_file_open_for_job(&indexer->file, indexer->path) : 0;
    for (size_t i = 0; rc == 0 && i < indexer->batched; i++) {
        seal_bind(&indexer->seal, indexer->salt, rows[i].offset);
        rc = write_envelope(indexer, indexer->batch[i], FILTER_STORED);
    }
    memset(indexer->batch, 0, sizeof indexer->batch);
    indexer->batched = 0;
    return rc;
}

static int write_table(struct point_indexer *indexer)
{
    const struct point *point = &indexer->writer->point;
    size_t size = TABLE_ROWS_AT + indexer->row_count * TABLE_ROW;
    uint8_t *table = abort_if_null(calloc(1, size)), *to = table + TABLE_ROWS_AT;
    kho_store64(table + ENVELOPE_HEADER, indexer->salt);
    kho_store32(table + ENVELOPE_HEADER + 8, (uint32_t)indexer->separator);
    for (const struct row *row = indexer->rows; to < table + size; row++, to += TABLE_ROW) {
        kho_store64(to, row->offset);
        kho_store64(to + 8, row->counter);
        kho_store16(to + 16, row->low);
        kho_store16(to + 18, row->high);
    }

    seal_bind(&indexer->seal, point_file_id(point), point_header_checksum(point));
    int rc = write_envelope(indexer, table, size);
    free(table);
    return rc;
}

/* Passes the record at this offset of the run to the writer, and enters it in its block's row. */
static int write_record(struct point_indexer *indexer, size_t offset)
{
    struct kho_result record;
    size_t len =
        point_record_parse(indexer->run.bytes + offset, indexer->run.len - offset, &record);
    KHO_ASSERT(len > 0);

    /* This record begins a block, which needs a row and a filter. Its range of buckets starts
     * empty. */
    if (indexer->writer->pending == 0) {
        int rc = indexer->batched == BATCH_BLOCKS ? write_batch(indexer) : 0;
        if (rc != 0)
            return rc;
        *ARRAY_PUSH(indexer->rows, indexer->row_count) =
            (struct row){.offset = indexer->writer->point.size, .low = BUCKETS};
        indexer->batched++;
    }

    struct row *row = &indexer->rows[indexer->row_count - 1];
    uint8_t *filter = indexer->batch[indexer->batched - 1] + ENVELOPE_HEADER;
    uint64_t group = hash_group(record.key, record.key_len, indexer->separator);
    filter_add(filter, group);
    filter_add(filter, hash_key(record.key, record.key_len));
    row->counter = kho_max(row->counter, record.version.counter);
    row->low = (uint16_t)kho_min(row->low, bucket_of(group));
    row->high = (uint16_t)kho_max(row->high, bucket_of(group));
    return point_writer_add(indexer->writer, &record);
}

/* Returns a copy of the entries, for the caller to free. A stable counting sort orders it by
 * bucket. */
static struct run_entry *sort_entries(const struct run_entry *entries, size_t count)
{
    struct run_entry *sorted = abort_if_null(calloc(count + 1, sizeof *sorted));
    uint32_t starts[BUCKETS + 1] = {0};
    for (size_t i = 0; i < count; i++)
        starts[entries[i].bucket + 1]++;
    for (size_t i = 1; i < BUCKETS; i++)
        starts[i] += starts[i - 1];
    for (size_t i = 0; i < count; i++)
        sorted[starts[entries[i].bucket]++] = entries[i];
    return sorted;
}

/* A run is larger than the CPU's cache, so each record would otherwise wait for the memory. */
static void prefetch_run(const struct point_buffer *run, size_t offset, size_t len)
{
    size_t end = kho_min(offset + len + CACHE_LINE_BYTES, run->capacity);
    for (size_t at = offset; at < end; at += CACHE_LINE_BYTES)
        kho_prefetch(run->bytes + at);
}

int point_indexer_flush(struct point_indexer *indexer)
{
    const size_t count = indexer->entry_count;
    struct run_entry *sorted = sort_entries(indexer->entries, count);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const struct run_entry *ahead = &sorted[kho_min(i + PREFETCH_RECORDS, count - 1)];
        prefetch_run(&indexer->run, ahead->offset, ahead->prefetch_bytes);
        rc = write_record(indexer, sorted[i].offset);
    }
    free(sorted);
    indexer->run.len = indexer->entry_count = 0;
    return rc;
}

int point_indexer_add(struct point_indexer *indexer, const struct kho_result *record)
{
    const size_t offset = indexer->run.len;
    uint64_t full = kho_min(kho_max(indexer->writer->point.size, RUN_BYTES_MIN), RUN_BYTES_MAX);
    int rc = point_record_append(&indexer->run, record);
    if (rc != 0)
        return rc;
    struct run_entry *entry = ARRAY_PUSH(indexer->entries, indexer->entry_count);
    entry->offset = (uint32_t)offset;
    entry->bucket = bucket_of(hash_group(record->key, record->key_len, indexer->separator));
    entry->prefetch_bytes = (uint16_t)kho_min(indexer->run.len - offset, PREFETCH_BYTES_MAX);
    /* Prefetch the space for the following records. */
    prefetch_run(&indexer->run, offset + PREFETCH_BYTES_MAX, entry->prefetch_bytes);
    return indexer->run.len >= full ? point_indexer_flush(indexer) : 0;
}

int point_indexer_destroy(struct point_indexer *indexer, const char *path, int error)
{
    if (indexer == NULL)
        return error;
    KHO_ASSERT(error != 0 || (indexer->run.len == 0 && indexer->writer->pending == 0));

    /* A small point has no index file. The name is set only now, because the point's file may have
     * become either a piece or the last one. */
    if (indexer->file.out != NULL) {
        error = error != 0 ? error : write_batch(indexer);
        error = error != 0 ? error : write_table(indexer);
        free(indexer->file.file);
        indexer->file.file = ops_format("%s", path);
        error = atomic_file_close(&indexer->file, error);
    }

    openssl_cipher_destroy(indexer->seal.cipher);
    free(indexer->entries);
    free(indexer->run.bytes);
    free(indexer->rows);
    free(indexer);
    return error;
}

/* --- Reading ---------------------------------------------------------------------------------- */

struct point_bucket {
    struct wanted_hashes {
        uint64_t group, key;
    } *hashes;
    size_t count;
};

void point_selection_add(struct point_selection *selection, const void *key, size_t key_len)
{
    uint64_t group = hash_group(key, key_len, selection->separator);
    if (selection->buckets == NULL)
        selection->buckets = abort_if_null(calloc(BUCKETS, sizeof *selection->buckets));
    struct point_bucket *bucket = &selection->buckets[bucket_of(group)];
    *ARRAY_PUSH(bucket->hashes, bucket->count) =
        (struct wanted_hashes){group, selection->groups ? group : hash_key(key, key_len)};
}

void point_selection_fini(struct point_selection *selection)
{
    for (size_t i = 0; selection->buckets != NULL && i < BUCKETS; i++)
        free(selection->buckets[i].hashes);
    free(selection->buckets);
}

/* Returns true if a wanted key is in the row's buckets, and passes `filter` unless that is NULL. */
static bool row_may_have(const struct row *row, const uint8_t *filter,
                         const struct point_selection *wanted)
{
    for (size_t at = row->low; at <= row->high && at < BUCKETS; at++)
        for (size_t i = 0; i < wanted->buckets[at].count; i++)
            if (filter == NULL || (filter_may_have(filter, wanted->buckets[at].hashes[i].group) &&
                                   filter_may_have(filter, wanted->buckets[at].hashes[i].key)))
                return true;
    return false;
}

/* Returns 1 if block `number` may have wanted records, 0 if it has none, or an error. */
static int block_is_wanted(struct seal *seal, int fd, const uint8_t *table, size_t number,
                           const struct point_selection *wanted)
{
    const uint8_t *from = table + TABLE_ROWS_AT + number * TABLE_ROW;
    const struct row row = {.offset = kho_load64(from),
                            .counter = kho_load64(from + 8),
                            .low = kho_load16(from + 16),
                            .high = kho_load16(from + 18)};
    uint8_t filter[FILTER_STORED];

    /* Try to decide by the row alone, which saves reading the filter. Without a selection, every
     * filter is read in order to verify it. */
    if (wanted != NULL) {
        /* The row has the block's highest version. */
        if (object_version_ms((struct kho_version){.counter = row.counter}) < wanted->since_ms)
            return 0;

        /* The buckets and the filter cannot help if all keys are wanted, or if the index has hashed
         * the groups with another separator (offset 8 of the table). */
        if (wanted->buckets == NULL ||
            (uint32_t)wanted->separator != kho_load32(table + ENVELOPE_HEADER + 8))
            return 1;
        if (!row_may_have(&row, NULL, wanted))
            return 0;
    }

    /* A filter is bound to the table's salt and its block's offset, so no other can take its
     * place. */
    seal_bind(seal, kho_load64(table + ENVELOPE_HEADER), row.offset);
    int rc = seal_read(seal, fd, number * FILTER_STORED, filter, sizeof filter);
    return rc != 0 ? rc : wanted == NULL || row_may_have(&row, filter + ENVELOPE_HEADER, wanted);
}

static int search_file(struct seal *seal, int fd, const struct point *point,
                       const struct point_selection *wanted, struct point_offsets *offsets)
{
    struct stat status;
    if (fstat(fd, &status) != 0)
        return -errno;

    /* Each block has a filter and a row, so the size gives their number. Nothing has verified that
     * size yet, so the point's header bounds it before memory is allocated. */
    size_t blocks = (size_t)status.st_size / (FILTER_STORED + TABLE_ROW);
    if (blocks > kho_min(point->records, point->size / POINT_BLOCK_HEADER))
        return KHO_ECHECKSUM;

    size_t size = TABLE_ROWS_AT + blocks * TABLE_ROW;
    uint8_t *table = malloc(size);
    if (table == NULL)
        return -ENOMEM;
    seal_bind(seal, point_file_id(point), point_header_checksum(point));
    int rc = seal_read(seal, fd, blocks * FILTER_STORED, table, size);

    for (size_t i = 0; rc >= 0 && i < blocks; i++)
        if ((rc = block_is_wanted(seal, fd, table, i, wanted)) > 0)
            *ARRAY_PUSH(offsets->items, offsets->count) =
                kho_load64(table + TABLE_ROWS_AT + i * TABLE_ROW);
    free(table);
    return rc < 0 ? rc : 0;
}

int point_index_search(const char *path, const struct keyring *keyring, const struct point *point,
                       const struct point_selection *wanted, struct point_offsets *ret_offsets)
{
    struct point_offsets offsets = {.count = 0};
    struct seal seal;

    /* Without O_NONBLOCK, a FIFO in the file's place would block this call. */
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return -errno;

    int rc = seal_init(&seal, keyring, point);
    if (rc == 0)
        rc = search_file(&seal, fd, point, wanted, &offsets);
    openssl_cipher_destroy(seal.cipher);
    close(fd);

    if (rc == 0)
        *ret_offsets = offsets;
    else
        free(offsets.items);
    return rc;
}
