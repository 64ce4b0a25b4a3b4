/* fake_rpc.h: replaces sessions and routing in tests of code that queries several replicas. It
 * records each request, and the test responds in place of the nodes. */
#ifndef KHO_TESTS_LIB_CLIENT_FAKE_RPC_H
#define KHO_TESTS_LIB_CLIENT_FAKE_RPC_H

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/lib/rpc/routing.h"

enum { REPLICAS = 3, PARTITIONS = 16 };

static struct request *inflight_to[REPLICAS]; /* the request in flight to each node */
static struct kho_now now = {.mono_ns = 1000000000u};

/* --- Replacements for session.c, request.c and routing.c -------------------------------------- */

static struct session near_session;
static uint32_t enomem_below; /* requests to nodes below this index fail with -ENOMEM */

uint32_t routing_shard(const struct client *client, uint32_t node, uint32_t partition)
{
    (void)client;
    (void)node;
    (void)partition;
    return 0;
}

struct session *routing_session(struct client *client, uint32_t node, uint32_t shard,
                                struct kho_now at)
{
    (void)client;
    (void)shard;
    (void)at;
    return node < enomem_below ? NULL : &near_session;
}

uint64_t session_not_serving_since(const struct session *session)
{
    (void)session;
    return CLIENT_NEVER;
}

bool session_may_know_more(const struct session *session, uint64_t since_ns, uint64_t timeout_ns,
                           struct kho_now at)
{
    (void)session;
    (void)timeout_ns;
    return at.mono_ns < since_ns + UNCONFIRMED_WAIT_NS;
}

int request_send(struct client *client, struct request *request, uint32_t node, uint32_t shard,
                 struct kho_now at)
{
    (void)client;
    (void)shard;
    (void)at;
    assert_true(node < REPLICAS);
    if (node < enomem_below)
        return -ENOMEM;
    assert_null(inflight_to[node]);
    inflight_to[node] = request;
    return 0;
}

void request_drop(struct client *client, struct request *request)
{
    (void)client;
    for (int i = 0; i < REPLICAS; i++)
        if (inflight_to[i] == request)
            inflight_to[i] = NULL;
}

static void end_request(struct client *client, uint32_t node, int status)
{
    struct request *request = inflight_to[node];
    assert_non_null(request);
    inflight_to[node] = NULL;
    request->end(client, request, status, now);
}

static void send_frame(struct client *client, uint32_t node, uint8_t type, uint8_t flags,
                       uint16_t count, const uint8_t *body, size_t len)
{
    struct wire_header header = {.type = type, .flags = flags, .count = count};
    /* The copy has the exact length, so that the sanitizer detects a read past its end. */
    uint8_t *copy = malloc(len > 0 ? len : 1);
    assert_non_null(copy);
    if (len > 0)
        memcpy(copy, body, len);
    if (inflight_to[node] != NULL)
        inflight_to[node]->frame(client, inflight_to[node], &header, copy, len, now);
    free(copy);
}

/* --- Records ---------------------------------------------------------------------------------- */

#define SEED 77u

/* Gives the client a map with one collection (id 1), which is enough to validate a record. The
 * caller frees the returned bytes. */
static uint8_t *fake_rpc_map(struct client *client)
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
