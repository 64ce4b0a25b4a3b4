/* downtime.c: see downtime.h. */
#include "client/ops/health/downtime.h"

#include "client/cli/util/member.h"
#include "client/cli/util/print.h"

/* Returns since when a node that is down at `now_ms` has been down according to an earlier
 * observation, or 0 if that is unknown. The observation may come from a clock that is ahead. */
static uint64_t down_since(const json_t *earlier, const char *name, uint64_t now_ms)
{
    const json_t *down = json_object_get(earlier, "down");
    uint64_t seen_ms = member_count(earlier, "seen_at_ms");
    uint64_t gap_ms = seen_ms < now_ms ? now_ms - seen_ms : seen_ms - now_ms;
    if (!json_is_object(down) || gap_ms > DOWNTIME_GAP_MS)
        return 0;
    if (json_object_get(down, name) == NULL)
        return now_ms;
    return member_count(down, name) < now_ms ? member_count(down, name) : now_ms;
}

/* Returns true if the observation found the node up before `since_ms`. It then says nothing about
 * an outage that began at that time. */
static bool up_before(const json_t *observation, const char *name, uint64_t since_ms)
{
    return json_object_get(json_object_get(observation, "down"), name) == NULL &&
           member_count(observation, "seen_at_ms") < since_ms;
}

/* Either observer may have missed a short return of the node, so the later start is right. */
static uint64_t latest_start(const json_t *own, const json_t *stored, const char *name,
                             uint64_t now_ms)
{
    uint64_t own_ms = down_since(own, name, now_ms), stored_ms = down_since(stored, name, now_ms);
    if (up_before(own, name, stored_ms))
        return stored_ms;
    if (up_before(stored, name, own_ms))
        return own_ms;
    return own_ms > stored_ms ? own_ms : stored_ms;
}

json_t *downtime_observe(json_t *snapshot, const json_t *own, const json_t *stored)
{
    uint64_t now_ms = member_count(snapshot, "taken_at_ms");
    json_t *down = exit_if_null(json_object()), *node;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        const char *name = member_text(node, "name");
        if (member_flag(node, "reachable"))
            continue;
        uint64_t since_ms = latest_start(own, stored, name, now_ms);
        json_object_set_new(down, name,
                            since_ms != 0 ? json_integer((json_int_t)since_ms) : json_null());
        json_object_set(node, "down_since_at_ms", json_object_get(down, name));
    }
    return exit_if_null(json_pack("{s:I, s:o}", "seen_at_ms", (json_int_t)now_ms, "down", down));
}
