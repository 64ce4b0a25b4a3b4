/* sweep_schedule.c: see sweep_schedule.h. A schedule only decides what is listed, so a wrong one
 * deletes nothing. */
#include "client/tools/agent/repair/sweep_schedule.h"

#include <stdlib.h>

#include <jansson.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

/* The daemon waits for the last store when it stops, and the cluster may be down then. */
enum { STORE_DEADLINE_MS = 2000 };

static char *encode(uint32_t id, const struct sweep_options *options,
                    const struct sweep_schedule *schedule)
{
    char cursor[2 * sizeof schedule->cursor + 1], position[2 * sizeof schedule->position + 1];
    hex_encode(schedule->cursor.bytes, sizeof schedule->cursor, cursor);
    hex_encode(schedule->position.bytes, sizeof schedule->position, position);

    json_t *json = abort_if_null(json_pack(
        "{s:I, s:I, s:I, s:s, s:I, s:s*}", "collection", (json_int_t)id, "grace_ms",
        (json_int_t)options->grace_ms, "upload_grace_ms", (json_int_t)options->upload_grace_ms,
        "cursor", cursor, "horizon_ms", (json_int_t)schedule->horizon_ms, "position",
        schedule->is_listing ? position : NULL));
    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}

static bool decode(const struct kho_result *stored, uint32_t id,
                   const struct sweep_options *options, struct sweep_schedule *ret_schedule)
{
    json_t *json = json_loadb(stored->value, stored->value_len, 0, NULL);
    struct sweep_schedule schedule = {0};
    json_int_t collection = 0, grace_ms = 0, upload_grace_ms = 0, horizon_ms = 0;
    const char *cursor = NULL, *position = NULL;

    bool valid = json_unpack(json, "{s:I, s:I, s:I, s:s, s:I, s?s}", "collection", &collection,
                             "grace_ms", &grace_ms, "upload_grace_ms", &upload_grace_ms, "cursor",
                             &cursor, "horizon_ms", &horizon_ms, "position", &position) == 0 &&
                 hex_decode(cursor, schedule.cursor.bytes, sizeof schedule.cursor) &&
                 (position == NULL ||
                  hex_decode(position, schedule.position.bytes, sizeof schedule.position));
    schedule.horizon_ms = (uint64_t)horizon_ms;
    schedule.is_listing = position != NULL;
    json_decref(json);

    if (!valid || collection != id || (uint64_t)grace_ms != options->grace_ms ||
        (uint64_t)upload_grace_ms != options->upload_grace_ms)
        return false;
    *ret_schedule = schedule;
    return true;
}

int sweep_schedule_load(const struct object_store *collection, const struct sweep_options *options,
                        struct sweep_schedule *ret_schedule)
{
    char key[HEALTH_KEY_SIZE];
    const struct kho_item item =
        reserved_item(health_key(HEALTH_PREFIX_SWEEP, collection->collection, key), NULL);
    const struct kho_request get = {
        .operation = KHO_OP_GET, .collection = HEALTH_COLLECTION, .items = &item, .count = 1};

    struct kho_completion done;
    int status = kho_queue_call(collection->queue, &get, &done);
    if (status == 0 && !decode(done.records, collection->id, options, ret_schedule))
        status = KHO_ENOTFOUND;
    kho_completions_release(&done, 1);
    return status == KHO_ENOCOLLECTION ? KHO_ENOTFOUND : status;
}

int sweep_schedule_store(const struct object_store *collection, const struct sweep_options *options,
                         const struct sweep_schedule *schedule)
{
    char key[HEALTH_KEY_SIZE], *value = encode(collection->id, options, schedule);
    const struct kho_item item =
        reserved_item(health_key(HEALTH_PREFIX_SWEEP, collection->collection, key), value);
    const struct kho_request put = {.operation = KHO_OP_PUT,
                                    .collection = HEALTH_COLLECTION,
                                    .items = &item,
                                    .count = 1,
                                    .deadline_ms = STORE_DEADLINE_MS};

    int status = kho_queue_call(collection->queue, &put, NULL);
    free(value);
    return status;
}
