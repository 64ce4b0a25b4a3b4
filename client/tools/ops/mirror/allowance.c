/* allowance.c: see allowance.h. A node that does not report its room passes, as in room.h. */
#include "client/tools/ops/mirror/allowance.h"

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/repair/room.h"

/* A copy stops while a tenth of its size is still free. If room is short, it proceeds in steps. */
enum { KEPT_DIVISOR = 10, STEP_DIVISOR = 32 };
/* What a record needs on a disk besides its value, for a key of a usual length. */
enum { RECORD_OVERHEAD_BYTES = 64 };

bool allowance_is_used_up(const struct allowance *allowance)
{
    return allowance->records <= 0 || allowance->bytes <= 0;
}

void allowance_spend(struct allowance *allowance, const struct page *page)
{
    size_t bytes = 0;
    for (size_t i = 0; i < page->completion.count; i++)
        bytes += page->completion.records[i].value_len + RECORD_OVERHEAD_BYTES;

    allowance->records -= (int64_t)page->completion.count;
    allowance->bytes -= (int64_t)bytes;
}

void allowance_reset(struct allowance *allowance)
{
    allowance->records = 0;
}

/* Allows one of `steps` equal parts of `size`, and at least one page. */
static void allowance_set(struct allowance *allowance, struct collection_size size, unsigned steps)
{
    allowance->records = (int64_t)(size.records / steps) + 1;
    allowance->bytes = (int64_t)(size.bytes / steps) + 1;
}

static struct collection_size measure(struct connection *connection, const char *name)
{
    /* libuv caches the time while its loop is idle, and new timers would count from that. */
    uv_update_time(&connection->loop);
    struct collection_size size = collection_measure(connection, name);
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

    uv_update_time(&target->loop);
    return room_check_load(target, &load, false, ret_shortage);
}

static uint64_t step_and_kept(uint64_t total)
{
    return total / STEP_DIVISOR + total / KEPT_DIVISOR;
}

int allowance_renew(struct allowance *allowance, struct connection *source, const char *from,
                    struct connection *target, const char *to, struct ops_error *error)
{
    char shortage[ROOM_TEXT_SIZE];
    if (!allowance_is_used_up(allowance))
        return 0;

    /* A target with ample room needs only one check. */
    const struct collection_size size = measure(source, from);
    if (check_room(target, to, 2 * size.records, 2 * size.bytes, shortage) == 0) {
        allowance_set(allowance, size, 1);
        return 0;
    }

    /* The last page of a step may exceed the allowance. */
    const uint64_t page_records = topology_bulk_records(target->client);
    int rc = check_room(target, to, step_and_kept(size.records) + page_records,
                        step_and_kept(size.bytes) + TOPOLOGY_BULK_BYTES, shortage);

    /* A copy that can be completed may use the last of the room, as a restore may. */
    if (rc != 0) {
        const struct collection_size copied = measure(target, to);
        rc = check_room(target, to, size.records - kho_min(copied.records, size.records),
                        size.bytes - kho_min(copied.bytes, size.bytes), shortage);
    }

    if (rc != 0)
        return ops_fail(error, rc,
                        "the copy has stopped before it fills the target, where %s; or omit this "
                        "collection from the mirror, and drop %s in the target",
                        shortage, to);
    allowance_set(allowance, size, STEP_DIVISOR);
    return 0;
}
