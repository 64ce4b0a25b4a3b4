/* asked.h: stands where sessions and routing are, for tests of what asks several replicas: keeps
 * the requests and lets the test play the nodes.
 */
#ifndef KHO_TEST_ASKED_H
#define KHO_TEST_ASKED_H

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/rpc/session.h"

enum { REPLICAS = 3, PARTITIONS = 16 };

static struct request *asked[REPLICAS]; /* under way, by node */
static struct kho_now now = {.mono_ns = 1000000000u};

/* --- In place of session.c, request.c and route.c --------------------------------------------- */

static struct session near_session;
static uint32_t no_memory; /* so many nodes, from 0 on, have no session and can't be asked */

uint32_t route_shard(const struct client *client, uint32_t node, uint32_t partition)
{
    (void)client;
    (void)node;
    (void)partition;
    return 0;
}

struct session *route_session(struct client *client, uint32_t node, uint32_t shard,
                              struct kho_now at)
{
    (void)client;
    (void)shard;
    (void)at;
    return node < no_memory ? NULL : &near_session;
}

uint64_t session_out_since(const struct session *session)
{
    (void)session;
    return CLIENT_NEVER;
}

int request_send(struct client *client, struct request *request, uint32_t node, uint32_t shard,
                 struct kho_now at)
{
    (void)client;
    (void)shard;
    (void)at;
    assert_true(node < REPLICAS);
    if (node < no_memory)
        return -ENOMEM;
    assert_null(asked[node]);
    asked[node] = request;
    return 0;
}

void request_drop(struct client *client, struct request *request)
{
    (void)client;
    for (int i = 0; i < REPLICAS; i++)
        if (asked[i] == request)
            asked[i] = NULL;
}

static void end_request(struct client *client, uint32_t node, int status)
{
    struct request *request = asked[node];
    assert_non_null(request);
    asked[node] = NULL;
    request->end(client, request, status, now);
}

static void send_frame(struct client *client, uint32_t node, uint8_t type, uint8_t flags,
                       uint16_t count, const uint8_t *body, size_t len)
{
    struct wire_head head = {.type = type, .flags = flags, .count = count};
    /* Exactly as long as it says, so that a read past its end is found. */
    uint8_t *copy = malloc(len > 0 ? len : 1);
    assert_non_null(copy);
    if (len > 0)
        memcpy(copy, body, len);
    if (asked[node] != NULL)
        asked[node]->frame(client, asked[node], &head, copy, len, now);
    free(copy);
}

/* --- Records ---------------------------------------------------------------------------------- */

#define SEED 77u

/* A map with one collection of id 1: what the check of a record needs. */
static uint8_t *asked_map(struct client *client)
{
    struct map_node node = {
        .name = "a", .address = "h", .port = 1, .shards = 1, .weight = 1, .state = MAP_NODE_UP};
    struct map_collection collection = {
        .name = "c", .id = 1, .replicas = 1, .separator = KHO_NO_SEPARATOR};
    uint16_t table[PARTITIONS] = {0};
    uint32_t since[PARTITIONS] = {0};
    memset(node.incarnation.bytes, 1, 16);
    struct map_parts parts = {.epoch = 1,
                              .seed = SEED,
                              .partitions = PARTITIONS,
                              .replicas = 1,
                              .write_quorum = 1,
                              .read_quorum = 1,
                              .width = 1,
                              .node_count = 1,
                              .collection_count = 1,
                              .nodes = &node,
                              .collections = &collection,
                              .table = table,
                              .since = since};
    memset(parts.cluster.bytes, 2, 16);
    uint8_t *bytes = malloc(map_size(&parts));
    assert_non_null(bytes);
    map_encode(&parts, bytes);
    assert_int_equal(map_decode(bytes, map_size(&parts), &client->map), 0);
    return bytes;
}

static struct record record_of(const char *key, const uint8_t *value, uint32_t len)
{
    return (struct record){.collection = 1,
                           .key = (const uint8_t *)key,
                           .key_len = (uint16_t)strlen(key),
                           .version = {.counter = 5, .writer = 1},
                           .raw_len = len,
                           .stored_len = len,
                           .value = value,
                           .hash = content_hash(value, len)};
}

#endif
