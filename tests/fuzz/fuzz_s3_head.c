/* fuzz_s3_head.c: checks the decoders of an object's head and keys, which any writer can craft. An
 * accepted head must survive a round trip, and its chunks must add up to its size, have distinct
 * keys, and be recognised as its own.
 *
 * Input: a head, which is also split as a key. */
#include "tests/fuzz/lib/fuzz.h"

#include <stdlib.h>

#include "client/lib/object/head.h"

static const struct object_name NAME = {"42/scan", 7};

static void check_key(const uint8_t *bytes, size_t len)
{
    struct object_key_fields fields = object_key_parse(bytes, len, '/');
    const struct object_run run = {fields.part, fields.run, 0};
    struct object_key key;
    KHO_ASSERT((fields.kind == OBJECT_KEY_HEAD) == object_key_is_head(bytes, len));
    if (fields.kind == OBJECT_KEY_FOREIGN || fields.kind == OBJECT_KEY_HEAD)
        return;
    KHO_ASSERT(object_name_valid(fields.name));
    if (fields.kind == OBJECT_KEY_MARKER)
        object_key_marker(fields.name, '/', &fields.upload, &key);
    else if (fields.kind == OBJECT_KEY_PART)
        object_key_part(fields.name, '/', &fields.upload, fields.part, &key);
    else
        object_key_chunk(fields.name, '/', &fields.upload, &run, fields.index, &key);
    KHO_ASSERT(kho_bytes_equal(key.bytes, key.len, bytes, len));
}

static void check_chunks(const struct object_head *head)
{
    struct object_chunk_cursor cursor = {0};
    struct object_key key;
    uint64_t size = 0, position = 0;
    for (size_t len; (len = object_head_next_chunk(head, NAME, '/', &cursor, &key)) > 0;) {
        struct object_key_fields fields = object_key_parse(key.bytes, key.len, '/');
        uint64_t next =
            (uint64_t)(fields.part != 0 ? fields.part : UINT16_MAX) << 32 | fields.index;
        KHO_ASSERT(len <= OBJECT_CHUNK_SIZE && next > position && object_head_names(head, &fields));
        fields.run++;
        KHO_ASSERT(!object_head_names(head, &fields));
        position = next;
        size += len;
    }
    KHO_ASSERT(size ==
               (head->run_count > 0 ? head->info.size : 0) + object_head_checksums(head).size);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct object_head head, again;
    char etag[OBJECT_ETAG_SIZE];
    const char *name, *value;
    check_key(bytes, len);
    if (object_head_decode(bytes, len, &head) != 0)
        return 0;
    uint8_t *encoded = malloc(len);
    KHO_ASSERT(encoded != NULL && object_head_encode(&head, encoded) == len);
    KHO_ASSERT(object_head_decode(encoded, len, &again) == 0 && again.info.size == head.info.size);
    KHO_ASSERT(memcmp(encoded + 72, bytes + 72, len - 72) == 0); /* all after the checksum */
    KHO_ASSERT(strlen(object_etag(&head.info, etag)) >= 32);
    while (object_metadata_next(&again.metadata, &name, &value))
        KHO_ASSERT(strpbrk(name, "\r\n: ") == NULL && strpbrk(value, "\r\n") == NULL);
    KHO_ASSERT(again.metadata.len == 0);
    free(encoded);
    check_chunks(&head);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char metadata[] = "content-type\0text/plain";
    static const struct object_run runs[] = {{1, 7, 3 << 20}, {4, 9, 0}, {10000, 11, 5}};
    uint8_t body[sizeof runs / sizeof *runs * OBJECT_RUN_SIZE];
    for (size_t i = 0; i < KHO_COUNT_OF(runs); i++)
        object_run_encode(&runs[i], body + i * OBJECT_RUN_SIZE);
    const struct object_head heads[] = {
        {.info.size = 20, .metadata = {metadata, sizeof metadata}, .body = body},
        {.info.size = 3 << 20, .upload = {{2}}, .run_count = 1, .body = body},
        {.info = {.size = (3 << 20) + 5, .checksum = {1, 4, true, {1}}},
         .upload = {{3}},
         .checksums_run = 5,
         .run_count = 3,
         .body = body}};
    struct object_key key;
    if (n > KHO_COUNT_OF(heads) || max < 256)
        return 0;
    if (n < KHO_COUNT_OF(heads))
        return object_head_encode(&heads[n], to);
    object_key_chunk(NAME, '/', &heads[1].upload, &runs[0], 2, &key);
    memcpy(to, key.bytes, key.len);
    return key.len;
}
