/* locked.c: see locked.h. */
#include "client/lib/object/locked.h"

#include <internal/base/aged_version.h>
#include <internal/base/clock.h>
#include <internal/base/period.h>

bool object_is_locked(const struct object_store *store, const struct object *object)
{
    return store->locked_for_s != 0 &&
           wall_clock_ms() < aged_born_ms(object->version) + period_ms(store->locked_for_s);
}

bool object_has_properties(const struct object *object, struct object_metadata metadata,
                           uint32_t expires_s)
{
    const struct object_metadata stored = object->head.metadata;
    return object->expires_s == expires_s &&
           kho_bytes_equal(stored.bytes, stored.len, metadata.bytes, metadata.len);
}

static bool has_same_data(const struct object_head *stored, const struct object_head *head)
{
    if (stored->info.size != head->info.size || stored->info.parts != head->info.parts ||
        memcmp(stored->info.md5, head->info.md5, sizeof head->info.md5) != 0)
        return false;
    return stored->run_count > 0 || head->run_count > 0 ||
           kho_bytes_equal(stored->body, stored->info.size, head->body, head->info.size);
}

int object_find_repeated(struct object_store *store, struct object_name name,
                         const struct object_head *head, uint32_t expires_s,
                         struct object *ret_object)
{
    struct object found;
    int status = object_get_within(store, name, head->run_count == 0, OBJECT_HEAD_MAX, &found);
    if (status != 0)
        return status == KHO_ENOTFOUND || status == KHO_EOBJECTHEAD ? KHO_ELOCKED : status;
    if (!has_same_data(&found.head, head) ||
        !object_has_properties(&found, head->metadata, expires_s)) {
        object_fini(&found);
        return KHO_ELOCKED;
    }
    *ret_object = found;
    return 0;
}

/* --- Comparing the data ----------------------------------------------------------------------- */

/* Gets the place of a part in the object. Returns false if it has none with this number. */
static bool part_find(const struct object_head *head, uint16_t part, uint64_t *ret_offset,
                      uint64_t *ret_len)
{
    *ret_offset = 0;
    for (uint32_t i = 0; head->info.parts > 0 && i < head->run_count; i++) {
        const struct object_run run = object_head_run(head, i);
        *ret_len = run.size;
        if (run.part == part)
            return true;
        *ret_offset += run.size;
    }
    return false;
}

int object_comparison_init(struct object_comparison *comparison, struct object_store *store,
                           struct object_name name, uint16_t part)
{
    *comparison = (struct object_comparison){.len = 0};
    const int status = object_get(store, name, &comparison->object);
    if (status != 0)
        return status;

    uint64_t offset = 0, len = comparison->object.head.info.size;
    if (part != 0 && !part_find(&comparison->object.head, part, &offset, &len)) {
        object_fini(&comparison->object);
        return KHO_ELOCKED;
    }
    object_reader_init(&comparison->reader, store, &comparison->object, offset, len);
    return 0;
}

int object_comparison_add(struct object_comparison *comparison, const uint8_t *bytes, size_t len)
{
    while (len > 0) {
        if (comparison->len == 0) {
            const void *next;
            const int got = object_reader_next(&comparison->reader, &next);
            if (got <= 0)
                return got == 0 ? KHO_ELOCKED : got;
            comparison->bytes = next;
            comparison->len = (size_t)got;
        }

        const size_t compared = kho_min(len, comparison->len);
        if (memcmp(bytes, comparison->bytes, compared) != 0)
            return KHO_ELOCKED;
        bytes += compared;
        len -= compared;
        comparison->bytes += compared;
        comparison->len -= compared;
    }
    return 0;
}

int object_comparison_end(const struct object_comparison *comparison)
{
    return comparison->len == 0 && comparison->reader.left == 0 ? 0 : KHO_ELOCKED;
}

void object_comparison_fini(struct object_comparison *comparison)
{
    object_reader_fini(&comparison->reader);
    object_fini(&comparison->object);
}
