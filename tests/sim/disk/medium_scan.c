/* medium_scan.c: parses blocks, records and compressed values (medium_scan.h). It deliberately
 * repeats the offsets of their formats. medium_file.c parses the manifest. */
#include "tests/sim/disk/medium_scan.h"

#include "tests/lib/fake_cipher.h"
#include <internal/base/hash.h>
#include <lz4.h>
#include <zstd.h>

/* --- Formats ---------------------------------------------------------------------------------- */

static const char block_magic[] = "khoB", commit_magic[] = "khoC";

enum {
    B_FORMAT = 4,
    B_ENCRYPTED = 6,
    B_SEQUENCE = 8,
    B_CLUSTER = 16,
    B_INCARNATION = 32,
    B_SHARD = 48,
    B_COLLECTION = 52,
    B_SEGMENT = 56,
    B_OFFSET = 64,
    B_RAW = 72,
    B_STORED = 76,
    B_RECORDS = 80,
    B_CODEC = 84,
    B_SPLIT = 85,
    B_BODY_HASH = 96,
    B_KEY_CHECK = 112,
    B_NONCE_PREFIX = 144,
    B_TAG = 152,
    B_CHECKSUM = 176,
    B_HEADER = 192,
    B_ALIGN = 64,
    B_KEY_PART = 1096,
    FIRST_BLOCK = 4096, /* follows the segment header */

    R_KEY_LEN = 4,
    R_FLAGS = 6,
    R_CODEC = 7,
    R_COUNTER = 8,
    R_WRITER = 16,
    R_RAW = 20,
    R_STORED = 24,
    R_HASH = 32,
    R_HEADER = 48,
    L_ORIGIN_WRITER = 8, /* in the lineage, which follows the key and starts with the origin */
    L_SIZE = 24,

    CHUNK_RAW = 64 << 10,
    CHUNK_PLAIN_BIT = 31,
    C_SEGMENT = 56, /* offsets in the commit header, which precedes its blocks */
    C_OFFSET = 64,
    C_EPOCH = 80,
    C_SEQUENCE = 8,
    C_CHECKSUM = 176,
    F_EPOCH = 88, /* in the footer header, which follows the commits that it covers */

    CODEC_LZ4 = 1,
    CODEC_ZSTD = 2,
    Z_FRAME = 16, /* in the body of a zstd block, after the hash of the raw body */
    FLAG_TOMBSTONE = 1,
    VALUE_BYTES_MAX = 16 << 20
};

static void note_inconsistency(struct medium_scan *scan, const char *what, uint64_t segment,
                               uint64_t offset)
{
    if (scan->error[0] == '\0')
        snprintf(scan->error, sizeof scan->error, "segment %llu offset %llu: %s",
                 (unsigned long long)segment, (unsigned long long)offset, what);
}

/* --- Values ----------------------------------------------------------------------------------- */

/* Decompresses a value that the client has compressed. The input is the `stored_len` bytes at
 * `from`, and the output is the `raw_len` bytes at `to`. Returns false if the input is
 * malformed. */
static bool chunks_decompress(const uint8_t *from, uint32_t stored_len, uint8_t *to,
                              uint32_t raw_len)
{
    uint32_t at = 0, raw = 0;
    while (raw < raw_len) {
        uint32_t part = raw_len - raw < CHUNK_RAW ? raw_len - raw : CHUNK_RAW;
        if (stored_len - at < 4)
            return false;
        uint32_t header = kho_load32(from + at), len = header & ~(1u << CHUNK_PLAIN_BIT);
        at += 4;
        if (len == 0 || len > stored_len - at)
            return false;
        if (len != header) {
            if (len != part)
                return false;
            memcpy(to + raw, from + at, part);
        } else if (LZ4_decompress_safe((const char *)from + at, (char *)to + raw, (int)len,
                                       (int)part) != (int)part) {
            return false;
        }
        at += len;
        raw += part;
    }
    return at == stored_len;
}

/* --- Records ---------------------------------------------------------------------------------- */

static struct medium_record *record_add(struct medium_scan *scan, const uint8_t *key,
                                        uint32_t key_len)
{
    if (scan->count == scan->capacity) {
        scan->capacity = scan->capacity * 2 + 256;
        scan->records = realloc(scan->records, scan->capacity * sizeof *scan->records);
        KHO_ASSERT(scan->records != NULL);
    }
    if (scan->keys_len + key_len > scan->keys_capacity) {
        scan->keys_capacity = (scan->keys_len + key_len) * 2 + 4096;
        scan->keys = realloc(scan->keys, scan->keys_capacity);
        KHO_ASSERT(scan->keys != NULL);
    }
    struct medium_record *r = &scan->records[scan->count++];
    *r = (struct medium_record){.key_offset = (uint32_t)scan->keys_len, .key_len = key_len};
    memcpy(scan->keys + scan->keys_len, key, key_len);
    scan->keys_len += key_len;
    return r;
}

/* Adds the record at the start of the `len` bytes. Returns its size, or 0 if there is no valid
 * record. */
static size_t record_parse(struct medium_scan *scan, const uint8_t *from, size_t len,
                           uint32_t *ret_collection)
{
    if (len < R_HEADER)
        return 0;
    uint32_t key_len = kho_load16(from + R_KEY_LEN), raw_len = kho_load32(from + R_RAW);
    uint32_t stored_len = kho_load32(from + R_STORED);
    size_t prefix = (size_t)R_HEADER + key_len + L_SIZE;
    if (key_len == 0 || raw_len > VALUE_BYTES_MAX || stored_len > raw_len ||
        len < prefix + stored_len)
        return 0;
    const uint8_t *value = from + prefix, *lineage = from + R_HEADER + key_len;
    uint8_t *unpacked = NULL, hash[16] = {0};
    bool tombstone = (from[R_FLAGS] & FLAG_TOMBSTONE) != 0;
    bool whole = from[R_CODEC] <= CODEC_LZ4 && (from[R_CODEC] != 0 || stored_len == raw_len);
    if (whole && from[R_CODEC] == CODEC_LZ4) {
        unpacked = malloc((size_t)raw_len + 1);
        KHO_ASSERT(unpacked != NULL);
        whole = chunks_decompress(value, stored_len, unpacked, raw_len);
        value = unpacked;
    }
    if (whole && !tombstone)
        medium_hash(value, raw_len, 0, hash);
    free(unpacked);
    if (!whole || memcmp(hash, from + R_HASH, 16) != 0 || (tombstone && raw_len > 0))
        return 0;
    struct medium_record *r = record_add(scan, from + R_HEADER, key_len);
    *ret_collection = r->collection = kho_load32(from);
    r->tombstone = tombstone;
    r->value_len = raw_len;
    r->version.counter = kho_load64(from + R_COUNTER);
    r->version.writer = kho_load32(from + R_WRITER);
    r->origin = (struct version){.counter = kho_load64(lineage),
                                 .writer = kho_load32(lineage + L_ORIGIN_WRITER)};
    memcpy(r->hash.bytes, hash, 16);
    scan->copies++;
    return prefix + stored_len;
}

/* --- Blocks ----------------------------------------------------------------------------------- */

static bool header_valid(const uint8_t *header, const struct medium_owner *owner, uint64_t segment,
                         uint64_t offset, bool encrypted)
{
    return memcmp(header, block_magic, 4) == 0 &&
           medium_hash_matches(header, B_CHECKSUM, 0, header + B_CHECKSUM) &&
           kho_load16(header + B_FORMAT) == 3 && kho_load16(header + B_ENCRYPTED) == encrypted &&
           memcmp(header + B_CLUSTER, owner->cluster.bytes, 16) == 0 &&
           memcmp(header + B_INCARNATION, owner->incarnation.bytes, 16) == 0 &&
           kho_load32(header + B_SHARD) == owner->shard &&
           kho_load64(header + B_SEGMENT) == segment && kho_load64(header + B_OFFSET) == offset;
}

/* Adds the records of a block body. Its checksum is valid, so any inconsistency in it is a bug of
 * the node and not disk damage. */
static void body_scan(struct medium_scan *scan, const uint8_t *header, const uint8_t *raw,
                      uint32_t raw_len)
{
    uint64_t segment = kho_load64(header + B_SEGMENT), offset = kho_load64(header + B_OFFSET);
    uint32_t collection = kho_load32(header + B_COLLECTION), found = 0, record_collection;
    for (uint32_t at = 0; at < raw_len; found++) {
        size_t size = record_parse(scan, raw + at, raw_len - at, &record_collection);
        if (size == 0) {
            note_inconsistency(scan, "an intact block holds an invalid record", segment, offset);
            return;
        }
        if (collection != 0 && record_collection != collection)
            note_inconsistency(scan, "a block holds a record of another collection", segment,
                               offset);
        at += (uint32_t)size;
        struct medium_record *r = &scan->records[scan->count - 1];
        r->segment = segment;
        r->offset = offset;
    }
    if (found != kho_load32(header + B_RECORDS))
        note_inconsistency(scan, "a block's record count differs from its header", segment, offset);
}

/* Decrypts a block's body in place. Returns false if a tag does not match. */
static bool block_decrypt(uint8_t *header, const struct cipher_key *key)
{
    uint32_t key_part = header[B_SPLIT] != 0 ? B_KEY_PART : 0;
    struct cipher_text text = {.key = key,
                               .associated = {header, B_BODY_HASH},
                               .from = header + B_HEADER + key_part,
                               .to = header + B_HEADER + key_part,
                               .len = kho_load32(header + B_STORED) - key_part};
    memcpy(text.nonce, header + B_NONCE_PREFIX, 8);
    memcpy(text.nonce + 8, header + B_OFFSET, 4);
    bool intact = fake_decrypt(NULL, &text, header + B_TAG) == 0;
    if (!intact || key_part == 0)
        return intact;

    text.from = text.to = header + B_HEADER;
    text.len = key_part;
    text.nonce[8]++;
    return fake_decrypt(NULL, &text, header + B_KEY_CHECK) == 0;
}

/* Decompresses a zstd block, and restores the content hashes that it has masked. */
static bool zstd_body_unpack(const uint8_t *body, uint32_t stored_len, uint8_t *raw,
                             uint32_t raw_len)
{
    if (stored_len <= Z_FRAME ||
        ZSTD_decompress(raw, raw_len, body + Z_FRAME, stored_len - Z_FRAME) != raw_len)
        return false;
    for (size_t at = 0; at + R_HEADER <= raw_len;) {
        uint8_t *record = raw + at, hash[16];
        uint32_t value_len = kho_load32(record + R_STORED);
        at += (size_t)R_HEADER + kho_load16(record + R_KEY_LEN) + value_len + L_SIZE;
        if (at > raw_len || record[R_CODEC] != 0 || (record[R_FLAGS] & FLAG_TOMBSTONE) != 0)
            continue;
        medium_hash(raw + at - value_len, value_len, 0, hash);
        for (size_t i = 0; i < sizeof hash; i++)
            record[R_HASH + i] ^= hash[i];
    }
    return medium_hash_matches(raw, raw_len, 0, body);
}

/* Scans a block with a valid header, of which `left` bytes are available. `key` is NULL unless
 * it is encrypted. Returns the number of bytes to skip. */
static size_t block_scan(struct medium_scan *scan, uint8_t *header, size_t left,
                         const struct cipher_key *key)
{
    uint32_t raw_len = kho_load32(header + B_RAW), stored_len = kho_load32(header + B_STORED);
    const uint8_t *body = header + B_HEADER;
    scan->blocks++;
    if (left - B_HEADER < stored_len ||
        !medium_hash_matches(body, stored_len, 0, header + B_BODY_HASH)) {
        scan->corrupt_blocks++;
        return B_ALIGN;
    }
    if (key != NULL && !block_decrypt(header, key)) {
        note_inconsistency(scan, "an intact block cannot be decrypted",
                           kho_load64(header + B_SEGMENT), kho_load64(header + B_OFFSET));
    } else if (header[B_CODEC] == 0) {
        body_scan(scan, header, body, raw_len);
    } else {
        uint8_t *raw = malloc((size_t)raw_len + 1);
        KHO_ASSERT(raw != NULL);
        if (header[B_CODEC] == CODEC_ZSTD
                ? zstd_body_unpack(body, stored_len, raw, raw_len)
                : LZ4_decompress_safe((const char *)body, (char *)raw, (int)stored_len,
                                      (int)raw_len) == (int)raw_len)
            body_scan(scan, header, raw, raw_len);
        else
            note_inconsistency(scan, "an intact block cannot be decompressed",
                               kho_load64(header + B_SEGMENT), kho_load64(header + B_OFFSET));
        free(raw);
    }
    return kho_round_up(B_HEADER + (size_t)stored_len, B_ALIGN);
}

/* Estimates each record's share of `stored`, the total size of a segment's blocks, in proportion to
 * its uncompressed size. The segment's records are those from index `first` on. */
static void records_estimate_stored_bytes(struct medium_scan *scan, size_t first, uint64_t stored,
                                          bool sealed)
{
    uint64_t weight = 0;
    for (size_t i = first; i < scan->count; i++)
        weight += R_HEADER + scan->records[i].value_len;
    for (size_t i = first; i < scan->count; i++) {
        scan->records[i].sealed = sealed;
        scan->records[i].stored_bytes = stored * (R_HEADER + scan->records[i].value_len) / weight;
    }
}

static bool is_commit_header(const uint8_t *header, uint64_t segment, uint64_t offset)
{
    return memcmp(header, commit_magic, 4) == 0 && kho_load64(header + C_SEGMENT) == segment &&
           kho_load64(header + C_OFFSET) == offset &&
           medium_hash_matches(header, C_CHECKSUM, 0, header + C_CHECKSUM);
}

/* Scans the blocks of a segment. In a sealed or cold segment it stops at the recorded end, because
 * a restart discards the rest. `segment` is the manifest's entry, and `key` its data key or NULL.
 */
static void segment_scan(struct medium_scan *scan, const struct vdisk *disk,
                         const struct medium_owner *owner, const uint8_t *segment,
                         const struct cipher_key *key)
{
    bool sealed = segment[S_SEALED] != 0;
    uint64_t id = kho_load64(segment + S_ID);
    bool has_end = sealed || (segment[S_FLAGS] & S_FLAG_COLD) != 0;
    uint64_t end = has_end ? kho_load64(segment + S_END) : UINT64_MAX;
    struct file_name name = {.kind = FILE_SEGMENT, .id = id};
    size_t len;
    /* medium_read_file() stops at the last non-zero byte, but a block's body may end with zeros.
     * The buffer is therefore padded with zeros. */
    uint8_t *bytes = medium_read_file(disk, name, VALUE_BYTES_MAX / 64, &len);
    if (bytes == NULL)
        return;
    size_t whole = len + VALUE_BYTES_MAX / 64, first = scan->count;
    uint64_t stored = 0, epoch = 0, sequence = 0;
    /* Records from this index on belong to commits whose headers are damaged, so their epoch is
     * unknown. */
    size_t without_header = first;
    scan->segments++;
    scan->sealed_segments += sealed;
    scan->sealed_bytes += sealed ? kho_load64(segment + S_SIZE) : 0;
    for (size_t at = FIRST_BLOCK; at < len && at < end && whole - at >= B_HEADER;) {
        uint32_t stored_len = kho_load32(bytes + at + B_STORED);
        size_t before = scan->count;
        bool is_commit = is_commit_header(bytes + at, id, at);
        if (is_commit)
            sequence = kho_load64(bytes + at + C_SEQUENCE);
        if (is_commit || medium_is_footer_header(bytes + at, id, at)) {
            epoch = kho_load64(bytes + at + (is_commit ? C_EPOCH : F_EPOCH));
            /* Give records of unknown epoch the epoch of this header, the next intact one. A footer
             * states the epoch of the commits that it covers, and recovery loads them without
             * reading their headers. A commit gives an estimate: every commit is soon followed by
             * another one or by an empty commit, whereas the previous commit may be much older. */
            while (without_header < scan->count)
                scan->records[without_header++].epoch = epoch;
        }
        if (!header_valid(bytes + at, owner, id, at, key != NULL) ||
            vdisk_unreadable(disk, name, at, B_HEADER + (size_t)stored_len)) {
            at += B_ALIGN;
            continue;
        }
        size_t size = block_scan(scan, bytes + at, whole - at, key);
        if (kho_load64(bytes + at + B_SEQUENCE) == sequence)
            without_header = scan->count;
        stored += size;
        at += size;
        while (before < scan->count)
            scan->records[before++].epoch = epoch;
    }
    records_estimate_stored_bytes(scan, first, stored, sealed);
    free(bytes);
}

/* --- Sorting ---------------------------------------------------------------------------------- */

/* The keys of the scan that is being sorted. qsort() cannot pass an argument, and there is only one
 * thread. */
static const uint8_t *sorted_keys;

static int key_order(uint32_t collection_a, const uint8_t *a, size_t a_len, uint32_t collection_b,
                     const uint8_t *b, size_t b_len)
{
    if (collection_a != collection_b)
        return collection_a < collection_b ? -1 : 1;
    int order = memcmp(a, b, a_len < b_len ? a_len : b_len);
    if (order != 0 || a_len == b_len)
        return order;
    return a_len < b_len ? -1 : 1;
}

static int record_order(const void *a, const void *b)
{
    const struct medium_record *x = a, *y = b;
    int order = key_order(x->collection, sorted_keys + x->key_offset, x->key_len, y->collection,
                          sorted_keys + y->key_offset, y->key_len);
    return order != 0 ? order : version_compare(x->version, y->version);
}

static bool record_same_value(const struct medium_record *a, const struct medium_record *b)
{
    return a->tombstone == b->tombstone && a->value_len == b->value_len &&
           kho_id_equal(&a->hash, &b->hash);
}

static void records_sort(struct medium_scan *scan)
{
    size_t kept = 0;
    sorted_keys = scan->keys;
    if (scan->count > 0)
        qsort(scan->records, scan->count, sizeof *scan->records, record_order);
    for (size_t i = 0; i < scan->count; i++) {
        const struct medium_record *r = &scan->records[i];
        if (kept == 0 || record_order(&scan->records[kept - 1], r) != 0) {
            scan->records[kept++] = *r;
            continue;
        }
        struct medium_record *same = &scan->records[kept - 1];
        same->sealed |= r->sealed;
        same->stored_bytes = kho_max(same->stored_bytes, r->stored_bytes);
        same->epoch = kho_max(same->epoch, r->epoch);
        if (!record_same_value(same, r) && scan->error[0] == '\0')
            snprintf(scan->error, sizeof scan->error,
                     "version %llu.%u of a key of collection %u is stored with two values",
                     (unsigned long long)r->version.counter, r->version.writer, r->collection);
    }
    scan->count = kept;
}

/* --- Interface -------------------------------------------------------------------------------- */

bool medium_scan_disk(struct medium_scan *ret_scan, const struct vdisk *disk,
                      const struct medium_owner *owner)
{
    uint8_t *manifest = medium_read_manifest(disk, owner), *envelope = NULL;
    memset(ret_scan, 0, sizeof *ret_scan);
    bool valid = manifest != NULL && memcmp(manifest + M_CLUSTER, owner->cluster.bytes, 16) == 0;
    if (valid && medium_manifest_is_encrypted(manifest)) {
        envelope = medium_manifest_open(manifest, owner->keyring);
        valid = envelope != NULL;
    }
    for (uint32_t i = 0; valid && i < kho_load32(manifest + M_SEGMENTS); i++) {
        const uint8_t *segment = medium_manifest_segment(manifest, i);
        struct cipher_key key;
        if (envelope != NULL)
            memcpy(key.bytes, envelope + E_KEYS + (size_t)i * sizeof key, sizeof key);
        segment_scan(ret_scan, disk, owner, segment, envelope != NULL ? &key : NULL);
    }
    free(envelope);
    free(manifest);
    records_sort(ret_scan);
    for (size_t i = 0; i < ret_scan->count; i++)
        if (ret_scan->records[i].sealed && medium_scan_is_newest(ret_scan, i))
            ret_scan->sealed_live_bytes += ret_scan->records[i].stored_bytes;
    return valid;
}

void medium_scan_fini(struct medium_scan *scan)
{
    free(scan->records);
    free(scan->keys);
    memset(scan, 0, sizeof *scan);
}

bool medium_scan_is_newest(const struct medium_scan *scan, size_t i)
{
    const struct medium_record *r = &scan->records[i], *next = r + 1;
    return i + 1 == scan->count ||
           key_order(r->collection, scan->keys + r->key_offset, r->key_len, next->collection,
                     scan->keys + next->key_offset, next->key_len) != 0;
}

const struct medium_record *medium_scan_newest(const struct medium_scan *scan, uint32_t collection,
                                               const void *key, size_t key_len)
{
    size_t from = 0, to = scan->count; /* bounds of the search for the first record above the key */
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        const struct medium_record *r = &scan->records[middle];
        if (key_order(r->collection, scan->keys + r->key_offset, r->key_len, collection, key,
                      key_len) <= 0)
            from = middle + 1;
        else
            to = middle;
    }
    if (from == 0)
        return NULL;
    const struct medium_record *r = &scan->records[from - 1];
    return key_order(r->collection, scan->keys + r->key_offset, r->key_len, collection, key,
                     key_len) == 0
               ? r
               : NULL;
}
