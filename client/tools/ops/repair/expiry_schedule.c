/* expiry_schedule.c: see expiry_schedule.h. The entries are an array, which is sorted only when
 * the earliest or the latest ones are needed. */
#include "client/tools/ops/repair/expiry_schedule.h"

#include <stdlib.h>

#include <internal/base/aged_version.h>
#include <internal/base/base.h>
#include <internal/base/period.h>
#include <jansson.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"

#define STORED_MEMBERS "{s:I, s:b, s:s, s:I, s:I}"

/* This is without the key, and with malloc's overhead. */
enum { ENTRY_BYTES = sizeof(struct expiry_entry) + 16 };

uint64_t expiry_due_ms(const struct kho_collection_info *settings, const struct kho_result *record)
{
    const uint64_t born_ms = aged_born_ms(record->version);
    uint64_t due_ms = UINT64_MAX;
    if (settings->retention_s != 0)
        due_ms = born_ms + period_ms(settings->retention_s);
    if (settings->expiry && record->expires_s != 0)
        due_ms = kho_min(due_ms, record->expires_s * UINT64_C(1000));
    return settings->locked_for_s != 0
               ? kho_max(due_ms, born_ms + period_ms(settings->locked_for_s))
               : due_ms;
}

void expiry_schedule_reset(struct expiry_schedule *schedule,
                           const struct kho_collection_info *settings, uint64_t time_ms)
{
    expiry_schedule_fini(schedule);
    schedule->collection = settings->id;
    schedule->retention_s = settings->retention_s;
    schedule->expiry = settings->expiry != 0;
    schedule->horizon_ms = time_ms + EXPIRY_HORIZON_MS;
}

void expiry_schedule_fini(struct expiry_schedule *schedule)
{
    expiry_schedule_remove(schedule, schedule->count);
    free(schedule->entries);
    *schedule = (struct expiry_schedule){.complete = false};
}

bool expiry_schedule_matches(const struct expiry_schedule *schedule,
                             const struct kho_collection_info *settings)
{
    return schedule->collection == settings->id && schedule->retention_s == settings->retention_s &&
           schedule->expiry == (settings->expiry != 0);
}

bool expiry_schedule_covers(const struct expiry_schedule *schedule, uint64_t time_ms)
{
    return schedule->complete && time_ms <= schedule->horizon_ms;
}

/* --- Entries ---------------------------------------------------------------------------------- */

static int entry_compare(const void *left, const void *right)
{
    const struct expiry_entry *a = left, *b = right;
    if (a->due_ms != b->due_ms)
        return a->due_ms < b->due_ms ? -1 : 1;
    if (a->key_len != b->key_len)
        return a->key_len < b->key_len ? -1 : 1;
    return memcmp(a->key, b->key, a->key_len);
}

static void entry_free(struct expiry_schedule *schedule, const struct expiry_entry *entry)
{
    schedule->bytes -= ENTRY_BYTES + entry->key_len;
    free(entry->key);
}

/* Sorts the entries, of which there must be some, and removes the duplicates. */
static void entries_sort(struct expiry_schedule *schedule)
{
    struct expiry_entry *entries = schedule->entries;
    size_t kept = 1;
    qsort(entries, schedule->count, sizeof *entries, entry_compare);
    for (size_t i = 1; i < schedule->count; i++) {
        if (entry_compare(&entries[kept - 1], &entries[i]) == 0)
            entry_free(schedule, &entries[i]);
        else
            entries[kept++] = entries[i];
    }
    schedule->count = kept;
}

void expiry_schedule_add(struct expiry_schedule *schedule, const struct kho_result *record,
                         uint64_t due_ms)
{
    if (due_ms >= schedule->horizon_ms)
        return;
    *ARRAY_PUSH(schedule->entries, schedule->count) =
        (struct expiry_entry){due_ms, record->key_len, ops_copy(record->key, record->key_len)};
    schedule->bytes += ENTRY_BYTES + record->key_len;
}

void expiry_schedule_trim(struct expiry_schedule *schedule, size_t bytes_max)
{
    if (schedule->bytes <= bytes_max)
        return;
    entries_sort(schedule);
    while (schedule->bytes > bytes_max / 4 * 3) { /* the margin keeps sorting rare */
        const struct expiry_entry *last = &schedule->entries[--schedule->count];
        schedule->horizon_ms = kho_min(schedule->horizon_ms, last->due_ms);
        entry_free(schedule, last);
    }
}

size_t expiry_schedule_select(struct expiry_schedule *schedule, uint64_t time_ms)
{
    bool any = false;
    size_t due = 0;
    for (size_t i = 0; i < schedule->count; i++)
        if (schedule->entries[i].due_ms < time_ms) {
            schedule->entries[i].due_ms = 0; /* the entries of one key become duplicates */
            any = true;
        }

    if (any)
        entries_sort(schedule);
    while (due < schedule->count && schedule->entries[due].due_ms == 0)
        due++;
    return due;
}

void expiry_schedule_remove(struct expiry_schedule *schedule, size_t count)
{
    KHO_ASSERT(count <= schedule->count);
    if (count == 0)
        return;
    for (size_t i = 0; i < count; i++)
        entry_free(schedule, &schedule->entries[i]);
    schedule->count -= count;
    memmove(schedule->entries, schedule->entries + count,
            schedule->count * sizeof *schedule->entries);
}

/* --- The stored form -------------------------------------------------------------------------- */

char *expiry_schedule_encode(const struct expiry_schedule *schedule)
{
    char cursor[2 * sizeof schedule->cursor + 1];
    uint64_t horizon_ms = schedule->horizon_ms;
    KHO_ASSERT(schedule->complete);

    /* Entries are not stored, so the stored schedule is valid only until the first one is due. */
    for (size_t i = 0; i < schedule->count; i++)
        horizon_ms = kho_min(horizon_ms, schedule->entries[i].due_ms);

    hex_encode(schedule->cursor.bytes, sizeof schedule->cursor, cursor);
    json_t *json =
        abort_if_null(json_pack(STORED_MEMBERS, "retention_s", (json_int_t)schedule->retention_s,
                                "expiry", schedule->expiry, "cursor", cursor, "horizon_ms",
                                (json_int_t)horizon_ms, "records", (json_int_t)schedule->records));
    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}

void expiry_schedule_decode(struct expiry_schedule *schedule, const struct kho_result *stored)
{
    json_t *json = json_loadb(stored->value, stored->value_len, 0, NULL);
    json_int_t retention_s, horizon_ms, records;
    const char *cursor;
    int expiry;
    KHO_ASSERT(!schedule->complete && schedule->count == 0);

    if (json_unpack(json, STORED_MEMBERS, "retention_s", &retention_s, "expiry", &expiry, "cursor",
                    &cursor, "horizon_ms", &horizon_ms, "records", &records) == 0 &&
        retention_s == schedule->retention_s && (expiry != 0) == schedule->expiry &&
        (uint64_t)horizon_ms <= schedule->horizon_ms &&
        hex_decode(cursor, schedule->cursor.bytes, sizeof schedule->cursor)) {
        schedule->horizon_ms = (uint64_t)horizon_ms;
        schedule->records = (uint64_t)records;
        schedule->complete = true;
    }
    json_decref(json);
}
