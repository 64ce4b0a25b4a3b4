/* client.c: what the next release (next.h) writes into maps and requests. */
#include "client/lib/map/map_draft.h"
#include "tests/system/upgrade/next/next.h"

__typeof__(map_draft_encode) __real_map_draft_encode, __wrap_map_draft_encode;
__typeof__(request_send) __real_request_send, __wrap_request_send;

/* Gives each new collection an addition, which is required or ignorable depending on its name. With
 * NEXT_RULES, every grant gets the new right. A grant to the service "next" always gets it. */
int __wrap_map_draft_encode(struct client *client, struct map_update *update,
                            struct map_update_parts *draft, struct kho_now now)
{
    struct map_parts *parts = &draft->parts;
    for (uint32_t i = 0; i < parts->collection_count; i++) {
        const struct map_collection *one = &draft->collections[i];
        const struct addition setting = {
            .feature = NEXT_FORMATS,
            .required_of = strncmp(one->name, "next-", 5) == 0 ? FEATURE_USERS : 0,
            .collection = one->id,
            .value_len = (uint16_t)strlen(one->name),
            .value = (const uint8_t *)one->name};
        if (one->since == parts->epoch && feature_is_on(&parts->additions, NEXT_FORMATS) &&
            !additions_append(&parts->additions, setting, draft->additions))
            return KHO_ETOOLARGE;
    }
    for (size_t i = 0; i < parts->security.grant_count; i++) {
        uint8_t *grant = draft->entries.grants + i * MAP_GRANT;
        if (feature_is_on(&parts->additions, NEXT_RULES) ||
            memcmp(grant, "next", sizeof "next") == 0)
            grant[MAP_GRANT_KEY] |= NEXT_RIGHT;
    }
    return __real_map_draft_encode(client, update, draft, now);
}

/* Sends the new form of PRINCIPALS, which an older node would take for malformed. */
int __wrap_request_send(struct client *client, struct request *request, uint32_t node,
                        uint32_t shard, struct kho_now now)
{
    if (request->type == WIRE_PRINCIPALS && feature_is_on(&client->map.additions, NEXT_FORMATS)) {
        request->body = (const uint8_t *)NEXT_REQUEST;
        request->body_len = sizeof NEXT_REQUEST;
    }
    return __real_request_send(client, request, node, shard, now);
}
