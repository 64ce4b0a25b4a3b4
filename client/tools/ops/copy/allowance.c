/* allowance.c: see allowance.h. A node that does not report its room passes, as in room.h. */
#include "client/tools/ops/copy/allowance.h"

#include "client/tools/ops/cluster/topology.h"

/* A copy stops while a tenth of its size is still free. If room is short, it proceeds in steps. */
enum { KEPT_DIVISOR = 10, STEP_DIVISOR = 32 };
/* The keys that a step leaves free besides. A node's room falls in jumps, as its tables grow. */
enum { MARGIN_KEYS = 16384 };
/* What a record needs on a disk besides its value, for a key of a usual length. */
enum { RECORD_OVERHEAD_BYTES = 64 };

bool allowance_is_used_up(const struct allowance *allowance)
{
    return allowance->records <= 0 || allowance->bytes <= 0;
}

void allowance_spend(struct allowance *allowance, const struct kho_result *records, size_t count)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += records[i].value_len + RECORD_OVERHEAD_BYTES;

    allowance->records -= (int64_t)count;
    allowance->bytes -= (int64_t)bytes;
}

void allowance_reset(struct allowance *allowance)
{
    allowance->records = 0;
}

/* Allows one of `steps` equal parts of `size`, and at least one batch. */
static void allowance_set(struct allowance *allowance, struct collection_size size, unsigned steps)
{
    allowance->records = (int64_t)(size.records / steps) + 1;
    allowance->bytes = (int64_t)(size.bytes / steps) + 1;
}

static struct collection_size on_disk(struct collection_size size)
{
    size.bytes += size.records * RECORD_OVERHEAD_BYTES;
    return size;
}

/* Returns like room_check_load(), for further records in the target's collection `to`. */
static int check_room(struct connection *target, const char *to, uint64_t records, uint64_t bytes,
                      char ret_shortage[ROOM_TEXT_SIZE])
{
    const struct kho_collection_info *copy = connection_collection(target, to);
    unsigned replicas = copy != NULL && copy->replicas != 0 ? copy->replicas : KHO_REPLICAS_MAX;
    KHO_ASSERT(replicas <= KHO_REPLICAS_MAX);

    struct room_load load = {.keys = {0}};
    for (unsigned i = 0; i < replicas; i++) {
        load.keys[i] = records;
        load.bytes[i] = bytes;
    }

    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&target->loop);
    return room_check_load(target, &load, false, ret_shortage);
}

static uint64_t step_and_kept(uint64_t total)
{
    return total / STEP_DIVISOR + total / KEPT_DIVISOR;
}

int allowance_renew(struct allowance *allowance, struct connection *target,
                    const struct growing_copy *copy, char ret_shortage[ROOM_TEXT_SIZE])
{
    const struct collection_size size = on_disk(copy->whole), rest = on_disk(copy->rest);

    /* A target with ample room needs only one check. */
    if (check_room(target, copy->name, 2 * size.records, 2 * size.bytes, ret_shortage) == 0) {
        allowance_set(allowance, size, 1);
        return 0;
    }

    /* The last batch of a step may exceed the allowance. */
    const uint64_t batch_records = topology_bulk_records(target->client) + MARGIN_KEYS;
    int rc = check_room(target, copy->name, step_and_kept(size.records) + batch_records,
                        step_and_kept(size.bytes) + TOPOLOGY_BULK_BYTES, ret_shortage);

    /* A copy that can be completed may use the last of the room, unless it is a trial. */
    const struct collection_size kept = copy->is_trial ? size : (struct collection_size){};
    if (rc != 0)
        rc = check_room(target, copy->name, rest.records + kept.records / KEPT_DIVISOR,
                        rest.bytes + kept.bytes / KEPT_DIVISOR, ret_shortage);

    if (rc == 0)
        allowance_set(allowance, size, STEP_DIVISOR);
    return rc;
}
