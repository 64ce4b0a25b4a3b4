/* head.c: encodes, validates and walks the heads that head.h describes. It does no I/O. */
#include "client/lib/object/head.h"

#include <errno.h>

#include <internal/base/object_summary.h>
#include <kho/error.h>

#define TIME_END_MS UINT64_C(253402300800000) /* the start of the year 10000 */

enum { FORMAT = 1, HEADER_SIZE = 100 };
static const char MAGIC[4] = {'k', 'h', 'o', 'O'};

_Static_assert(HEADER_SIZE + OBJECT_METADATA_MAX + OBJECT_PARTS_MAX * OBJECT_RUN_SIZE <=
                   OBJECT_HEAD_MAX,
               "the largest head fits");
_Static_assert(HEADER_SIZE + OBJECT_METADATA_MAX + OBJECT_PARTS_MAX * OBJECT_RUN_SIZE ==
                   SUMMARY_MAX,
               "the nodes agree on the largest head");
_Static_assert(OBJECT_PARTS_MAX <= OBJECT_CHUNK_SIZE / OBJECT_CHECKSUM_MAX,
               "the checksums of all parts fit in one chunk");

/* --- Metadata --------------------------------------------------------------------------------- */

const char *const OBJECT_HEADERS[] = {"cache-control",    "content-disposition", "content-encoding",
                                      "content-language", "content-type",        "expires"};

static bool pair_valid(const char *name, const char *value)
{
    for (const uint8_t *at = (const uint8_t *)name; *at != 0; at++)
        if (*at <= ' ' || *at > '~' || *at == ':')
            return false;
    for (const uint8_t *at = (const uint8_t *)value; *at != 0; at++)
        if ((*at < ' ' && *at != '\t') || *at == 0x7F)
            return false;
    return *name != '\0';
}

int object_metadata_add(char buffer[OBJECT_METADATA_MAX], size_t *len, const char *name,
                        const char *value)
{
    size_t name_size = strlen(name) + 1, value_size = strlen(value) + 1;
    if (!pair_valid(name, value))
        return -EINVAL;
    if (name_size + value_size > OBJECT_METADATA_MAX - *len)
        return -E2BIG;
    memcpy(buffer + *len, name, name_size);
    memcpy(buffer + *len + name_size, value, value_size);
    *len += name_size + value_size;
    return 0;
}

bool object_metadata_next(struct object_metadata *rest, const char **ret_name,
                          const char **ret_value)
{
    size_t name_size = rest->len > 0 ? strnlen(rest->bytes, rest->len) + 1 : 0;
    if (name_size >= rest->len)
        return false;
    size_t size = name_size + strnlen(rest->bytes + name_size, rest->len - name_size) + 1;
    if (size > rest->len)
        return false;
    *ret_name = rest->bytes;
    *ret_value = rest->bytes + name_size;
    rest->bytes += size;
    rest->len -= size;
    return true;
}

static bool metadata_valid(struct object_metadata rest)
{
    const char *name, *value;
    while (object_metadata_next(&rest, &name, &value))
        if (!pair_valid(name, value))
            return false;
    return rest.len == 0;
}

/* --- Runs and chunks -------------------------------------------------------------------------- */

struct object_run object_head_run(const struct object_head *head, uint32_t index)
{
    KHO_ASSERT(index < head->run_count);
    const uint8_t *from = head->body + (size_t)index * OBJECT_RUN_SIZE;
    return (struct object_run){kho_load16(from), kho_load64(from + 2), kho_load64(from + 10)};
}

void object_run_encode(const struct object_run *run, uint8_t *to)
{
    kho_store16(to, run->part);
    kho_store64(to + 2, run->id);
    kho_store64(to + 10, run->size);
}

struct object_run object_head_checksums(const struct object_head *head)
{
    uint64_t size = (uint64_t)head->info.parts * head->info.checksum.len;
    return (struct object_run){.id = head->checksums_run,
                               .size = head->checksums_run != 0 ? size : 0};
}

bool object_head_names(const struct object_head *head, const struct object_key_fields *key)
{
    if (key->kind != OBJECT_KEY_CHUNK || !kho_id_equal(&key->upload, &head->upload))
        return false;
    struct object_run run = object_head_checksums(head);
    for (uint32_t low = 0, high = head->run_count; low < high && run.part != key->part;) {
        uint32_t middle = low + (high - low) / 2;
        run = object_head_run(head, middle);
        if (run.part < key->part)
            low = middle + 1;
        else
            high = middle;
    }
    return run.part == key->part && run.id == key->run &&
           (uint64_t)key->index * OBJECT_CHUNK_SIZE < run.size;
}

size_t object_head_next_chunk(const struct object_head *head, struct object_name name,
                              int separator, struct object_chunk_cursor *cursor,
                              struct object_key *ret_key)
{
    for (; cursor->run <= head->run_count; cursor->run++, cursor->index = 0) {
        struct object_run run = cursor->run < head->run_count ? object_head_run(head, cursor->run)
                                                              : object_head_checksums(head);
        uint64_t offset = (uint64_t)cursor->index * OBJECT_CHUNK_SIZE;
        if (offset < run.size) {
            object_key_chunk(name, separator, &head->upload, &run, cursor->index++, ret_key);
            return kho_min(run.size - offset, OBJECT_CHUNK_SIZE);
        }
    }
    return 0;
}

static bool runs_valid(const struct object_head *head)
{
    uint64_t left = head->info.size;
    uint16_t part = 0;
    for (uint32_t i = 0; i < head->run_count; i++) {
        struct object_run run = object_head_run(head, i);
        if (run.part <= part || run.part > OBJECT_PARTS_MAX || run.size > left)
            return false;
        part = run.part;
        left -= run.size;
    }
    return left == 0 && (head->run_count == 1 || object_id_is_multipart(&head->upload));
}

/* --- Heads ------------------------------------------------------------------------------------ */

static size_t body_len(const struct object_head *head)
{
    return head->run_count > 0 ? (size_t)head->run_count * OBJECT_RUN_SIZE : head->info.size;
}

static int head_decode(const uint8_t *from, size_t len, bool with_data,
                       struct object_head *ret_head)
{
    if (from == NULL || len < HEADER_SIZE || memcmp(from, MAGIC, sizeof MAGIC) != 0 ||
        from[4] != FORMAT || from[6] > OBJECT_CHECKSUM_MAX || from[7] > 1)
        return KHO_EOBJECTHEAD;

    struct object_head head = {
        .info = {.size = kho_load64(from + 8),
                 .time_ms = kho_load64(from + 16),
                 .checksum = {.algorithm = from[5], .len = from[6], .composite = from[7] != 0}},
        .checksums_run = kho_load64(from + 88),
        .run_count = kho_load16(from + SUMMARY_RUN_COUNT_AT),
        .metadata = {(const char *)from + HEADER_SIZE, kho_load16(from + SUMMARY_METADATA_LEN_AT)}};
    memcpy(head.info.md5, from + 24, sizeof head.info.md5);
    memcpy(head.info.checksum.bytes, from + 40, sizeof head.info.checksum.bytes);
    memcpy(head.upload.bytes, from + 72, sizeof head.upload.bytes);
    head.info.parts = object_id_is_multipart(&head.upload) ? (uint16_t)head.run_count : 0;

    /* A summary omits the inline data, but never the runs. A head names an upload exactly if it has
     * runs. */
    bool has_runs = head.run_count > 0, has_body = has_runs || with_data;
    if (head.info.size > (has_runs ? OBJECT_SIZE_MAX : OBJECT_INLINE_MAX) ||
        head.info.time_ms >= TIME_END_MS || has_runs == kho_id_is_zero(&head.upload) ||
        head.metadata.len > OBJECT_METADATA_MAX ||
        len != HEADER_SIZE + head.metadata.len + (has_body ? body_len(&head) : 0))
        return KHO_EOBJECTHEAD;

    head.body = has_body ? from + HEADER_SIZE + head.metadata.len : NULL;
    if (!metadata_valid(head.metadata) || (has_runs && !runs_valid(&head)))
        return KHO_EOBJECTHEAD;
    *ret_head = head;
    return 0;
}

int object_head_decode(const void *bytes, size_t len, struct object_head *ret_head)
{
    return head_decode(bytes, len, true, ret_head);
}

int object_summary_decode(const void *bytes, size_t len, struct object_head *ret_head)
{
    return head_decode(bytes, len, false, ret_head);
}

size_t object_head_encode(const struct object_head *head, uint8_t *to)
{
    size_t len = HEADER_SIZE + head->metadata.len + body_len(head);
    if (to == NULL)
        return len;

    KHO_ASSERT(head->metadata.len <= OBJECT_METADATA_MAX && len <= OBJECT_HEAD_MAX);
    memcpy(to, MAGIC, sizeof MAGIC);
    to[4] = FORMAT;
    to[5] = head->info.checksum.algorithm;
    to[6] = head->info.checksum.len;
    to[7] = head->info.checksum.composite;
    kho_store64(to + 8, head->info.size);
    kho_store64(to + 16, head->info.time_ms);
    memcpy(to + 24, head->info.md5, sizeof head->info.md5);
    memset(to + 40, 0, OBJECT_CHECKSUM_MAX);
    memcpy(to + 40, head->info.checksum.bytes, head->info.checksum.len);
    memcpy(to + 72, head->upload.bytes, sizeof head->upload.bytes);
    kho_store64(to + 88, head->checksums_run);
    kho_store16(to + 96, (uint16_t)head->run_count);
    kho_store16(to + 98, (uint16_t)head->metadata.len);

    if (head->metadata.len > 0)
        memcpy(to + HEADER_SIZE, head->metadata.bytes, head->metadata.len);
    if (body_len(head) > 0)
        memcpy(to + HEADER_SIZE + head->metadata.len, head->body, body_len(head));
    return len;
}

const char *object_etag(const struct object_info *info, char text[OBJECT_ETAG_SIZE])
{
    const size_t digits = 2 * sizeof info->md5;
    for (size_t i = 0; i < sizeof info->md5; i++)
        snprintf(text + 2 * i, 3, "%02x", info->md5[i]);
    if (info->parts > 0)
        snprintf(text + digits, OBJECT_ETAG_SIZE - digits, "-%u", info->parts);
    return text;
}
