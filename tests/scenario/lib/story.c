/* story.c: submits calls, waits for them, compares the results and reports failures through
 * cmocka. */
#include "tests/scenario/lib/story.h"

#include "node/store/format/block.h"
#include "tests/sim/disk/medium_scan.h"
#include <internal/base/family.h>
#include <internal/proto/key.h>
#include <internal/proto/map_signature.h>

enum { FILL_BYTES = 64 };
static const uint64_t wait_ns = 600 * SIM_S;

static void *heap_allocate(size_t size, void *arg)
{
    struct story_heap *heap = arg;
    if (heap->fail_in > 0 ? --heap->fail_in == 0 : heap->stays_full)
        return NULL;
    heap->live++;
    return malloc(size);
}

static void heap_release(void *memory, void *arg)
{
    struct story_heap *heap = arg;
    heap->live -= memory != NULL;
    free(memory);
}

static void configure_client(const struct sim_client *sim_client, struct client_options *options)
{
    struct story *s = KHO_CONTAINER_OF(sim_client->cluster->sim, struct story, sim);
    options->heap = (struct kho_heap){
        .allocate = heap_allocate, .release = heap_release, .arg = &s->heaps[sim_client->index]};
    options->linger_ms = s->linger_ms;
    if (s->compress_min != 0)
        options->compress_min = s->compress_min;
}

struct cluster_options story_insecure_options(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    return options;
}

struct cluster_options story_options(void)
{
    struct cluster_options options = story_insecure_options();
    options.level = KHO_SECURITY_ENFORCED;
    options.has_service = true;
    return options;
}

struct story *story_begin(const struct cluster_options *options, uint64_t seed)
{
    struct cluster_options chosen = options != NULL ? *options : story_options();
    struct story *s = calloc(1, sizeof *s);
    assert_non_null(s);
    chosen.configure_client = configure_client;
    sim_init(&s->sim, seed, getenv("KHO_STORY") != NULL);
    s->cluster = cluster_create(&s->sim, &chosen);
    if (s->sim.failed)
        fail_msg("%s", s->sim.failure);
    s->nodes = s->cluster->nodes;
    s->client = &s->cluster->clients[0];
    s->admin = chosen.has_service ? story_add_admin(s) : s->client;
    return s;
}

void story_end(struct story *s)
{
    if (s->sim.failed)
        fail_msg("%s", s->sim.failure);
    cluster_destroy(s->cluster);
    for (unsigned i = 0; i < VNET_CLIENTS_MAX; i++)
        assert_int_equal(s->heaps[i].live, 0);
    sim_fini(&s->sim);
    free(s);
}

void story_await(struct story *s, struct call_result *call, int submitted)
{
    assert_int_equal(submitted, 0);
    bool ended = call_result_wait(call, s->client, wait_ns);
    if (s->sim.failed)
        fail_msg("%s", s->sim.failure);
    assert_true(ended);
}

int story_finish(struct story *s, struct call_result *call, int submitted)
{
    story_await(s, call, submitted);
    int status = call->status;
    call_result_fini(call);
    return status;
}

void story_submit(struct story *s, struct call_result *call, enum client_verb verb, const char *key,
                  const char *value, uint32_t deadline_ms)
{
    const struct kho_item item = {.key = key,
                                  .key_len = key != NULL ? strlen(key) : 0,
                                  .value = value,
                                  .value_len = value != NULL ? strlen(value) : 0};
    *call = (struct call_result){0};
    assert_int_equal(submit_records(call, s->client, verb, "records", &item, 1, deadline_ms), 0);
}

struct outcome story_outcome(struct story *s, struct call_result *call)
{
    struct outcome o = {0};
    story_await(s, call, 0);
    assert_int_equal(call->count, 1);
    const struct kho_result *r = &call->results[0];
    o.status = r->status;
    o.outcome = r->outcome;
    o.version = r->version;
    o.token = r->token;
    o.value_len = r->value_len;
    memcpy(o.hash.bytes, r->hash, sizeof r->hash);
    if (r->detail != NULL)
        snprintf(o.detail, sizeof o.detail, "%s", r->detail);
    o.took_ms = (call->ended_ns - call->begun_ns) / SIM_MS;
    if (r->value != NULL && r->value_len > 0)
        memcpy(o.value, r->value, kho_min(r->value_len, sizeof o.value));
    call_result_fini(call);
    return o;
}

struct outcome story_call(struct story *s, enum client_verb verb, const char *key,
                          const char *value)
{
    struct call_result call;
    story_submit(s, &call, verb, key, value, 0);
    return story_outcome(s, &call);
}

void story_cancel(struct story *s, const struct call_result *call)
{
    client_cancel(s->client->client, call->call, sim_client_now(s->client));
    sim_client_step_soon(s->client);
}

struct outcome story_write(struct story *s, struct sim_client *sim_client, enum client_verb verb,
                           const char *key, const char *value, const struct kho_token *token,
                           uint32_t deadline_ms)
{
    struct call_result a = {0};
    struct kho_item item = {.key = key,
                            .key_len = strlen(key),
                            .value = value,
                            .value_len = value != NULL ? strlen(value) : 0,
                            .token = token};
    assert_int_equal(submit_records(&a, sim_client, verb, "records", &item, 1, deadline_ms), 0);
    return story_outcome(s, &a);
}

struct outcome story_read(struct story *s, struct sim_client *sim_client, enum client_verb verb,
                          const char *key, uint32_t deadline_ms)
{
    return story_write(s, sim_client, verb, key, NULL, NULL, deadline_ms);
}

void story_put(struct story *s, const char *key, const char *value)
{
    struct outcome o = story_write(s, s->client, CLIENT_PUT, key, value, NULL, 0);
    if (o.status != 0)
        fail_msg("put of %s: %d %s", key, o.status, kho_error_name(o.status));
    assert_int_equal(o.outcome, KHO_APPLIED);
}

void story_expect(struct story *s, const char *key, const char *value)
{
    struct outcome o = story_read(s, s->client, CLIENT_GET, key, 0);
    if (value == NULL) {
        assert_int_equal(o.status, KHO_ENOTFOUND);
        return;
    }
    if (o.status != 0)
        fail_msg("get of %s: %d %s", key, o.status, kho_error_name(o.status));
    assert_int_equal(o.value_len, strlen(value));
    assert_memory_equal(o.value, value, o.value_len);
}

void story_fill_value(const char *prefix, unsigned i, uint8_t *ret_value)
{
    uint64_t state = XXH3_64bits_withSeed(prefix, strlen(prefix), i);
    for (size_t at = 0; at < FILL_BYTES; at += 8)
        kho_store64(ret_value + at, kho_splitmix(&state));
}

void story_fill(struct story *s, const char *prefix, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        char key[64];
        uint8_t value[FILL_BYTES];
        struct call_result a = {0};
        snprintf(key, sizeof key, "%s%u", prefix, i);
        story_fill_value(prefix, i, value);
        struct kho_item item = {
            .key = key, .key_len = strlen(key), .value = value, .value_len = sizeof value};
        assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
        struct outcome o = story_outcome(s, &a);
        if (o.status != 0)
            fail_msg("put of %s: %d %s", key, o.status, kho_error_name(o.status));
    }
}

void story_expect_filled(struct story *s, struct sim_client *sim_client, const char *prefix,
                         unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        char key[64];
        uint8_t value[FILL_BYTES];
        snprintf(key, sizeof key, "%s%u", prefix, i);
        story_fill_value(prefix, i, value);
        struct outcome o = story_read(s, sim_client, CLIENT_GET, key, 0);
        if (o.status != 0)
            fail_msg("get of %s: %d %s", key, o.status, kho_error_name(o.status));
        assert_int_equal(o.value_len, sizeof value);
        assert_memory_equal(o.value, value, sizeof value);
    }
}

void story_flush(struct story *s)
{
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_flush(&a, s->client, 30000)), 0);
}

int story_repair(struct story *s, struct kho_repair_result *ret_result)
{
    struct call_result a = {0};
    story_await(s, &a, submit_repair(&a, s->admin, NULL));
    int status = a.status;
    if (ret_result != NULL)
        *ret_result = a.repair;
    call_result_fini(&a);
    return status;
}

void story_expect_verified(struct story *s)
{
    struct call_result a = {0};
    story_await(s, &a, submit_verify(&a, s->admin, NULL, 30000));
    assert_int_equal(a.status, 0);
    for (size_t i = 0; i < a.count; i++) {
        assert_int_equal(a.verify[i].partitions_differing, 0);
        assert_int_equal(a.verify[i].partitions_unreached, 0);
        assert_int_equal(a.verify[i].partitions_damaged, 0);
    }
    call_result_fini(&a);
}

struct wire_probe_response story_probe(struct story *s, unsigned node, const char *key)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    uint8_t body[WIRE_PROBE_REQUEST];
    struct wire_probe_response got;
    struct key_hash hash = key_hash(1, key, strlen(key), s->cluster->map_seed);
    struct wire_probe_request request = {
        .collection = 1,
        .partition = (uint32_t)(hash.low & (s->cluster->options.partitions - 1)),
        .hash = hash};
    assert_int_equal(raw_open(&raw, &s->nodes[node], &s->cluster->id, 0), 0);
    assert_int_equal(raw.hello.status, 0);
    wire_probe_request_encode(&request, body);
    raw_send(&raw, WIRE_PROBE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, sizeof body);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    wire_probe_response_decode(response, &got);
    raw_close(&raw);
    return got;
}

void story_start(struct story *s, unsigned node)
{
    node_start(&s->nodes[node]);
    if (!node_wait_serving(&s->nodes[node], 60 * SIM_S))
        fail_msg("node %u does not start: %s %s", node, s->nodes[node].failure, s->sim.failure);
}

void story_run_ms(struct story *s, uint64_t ms)
{
    cluster_run(s->cluster, ms * SIM_MS);
    if (s->sim.failed)
        fail_msg("%s", s->sim.failure);
}

int story_security_change(struct sim_client *sim_client, struct kho_security_change change)
{
    struct call_result result = {0};
    int status = submit_security_change(&result, sim_client, &change, 0);
    if (status != 0)
        return status;
    assert_true(call_result_wait(&result, sim_client, 60 * SIM_S));
    status = result.status;
    call_result_fini(&result);
    return status;
}

void story_grant(struct story *s, const char *service, uint32_t collection, uint32_t rights)
{
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT,
                                         .grant = {.purpose = "test",
                                                   .collection = collection,
                                                   .rights = rights,
                                                   .until_s = FAKE_FOREVER_S}};
    snprintf(change.grant.service, sizeof change.grant.service, "%s", service);
    assert_int_equal(story_security_change(s->admin, change), 0);
}

void story_admit(struct story *s, const char *collection)
{
    struct map_collection found;
    const struct map *map = client_map(s->admin->client);
    map_collection(map, (uint32_t)map_collection_by_name(map, collection), &found);
    story_grant(s, CLUSTER_SERVICE, found.id, CLUSTER_SERVICE_RIGHTS);
}

uint64_t story_counter(const struct sim_client *sim_client, const char *name)
{
    struct kho_counter counters[256];
    size_t count = client_counters(sim_client->client, counters, KHO_COUNT_OF(counters),
                                   sim_client_now(sim_client));
    for (size_t i = 0; i < count; i++)
        if (strcmp(counters[i].name, name) == 0)
            return counters[i].value;
    fail_msg("there is no counter %s", name);
    return 0;
}

void story_restart_client(struct story *s)
{
    sim_client_restart_as(s->client, s->client->crypto);
}

struct sim_client *story_add_admin(struct story *s)
{
    struct sim_client *admin = &s->cluster->clients[cluster_client_add(s->cluster)];
    if (s->cluster->options.has_service)
        sim_client_restart_as(admin, &s->cluster->admin.crypto);
    return admin;
}

int story_create(struct story *s, const char *collection)
{
    struct call_result call = {0};
    return story_finish(s, &call, submit_collection_create(&call, s->admin, collection, 0));
}

int story_create_copy(struct story *s, const char *collection, const char *original)
{
    struct call_result call = {0};
    struct map_collection found;
    assert_int_equal(story_finish(s, &call, submit_map_refresh(&call, s->admin, 0)), 0);
    const struct map *map = client_map(s->admin->client);
    map_collection(map, (uint32_t)map_collection_by_name(map, original), &found);

    const struct kho_collection_info copy = {.name = collection,
                                             .separator = -1,
                                             .dataset =
                                                 family_copy_id(found.dataset, 2 * map->epoch)};
    return story_finish(s, &call, submit_collection_create_with(&call, s->admin, &copy, 0));
}

int story_readmit(struct story *s, const char *node)
{
    struct call_result call = {0};
    return story_finish(s, &call, submit_readmit(&call, s->admin, node, 20000));
}

int story_change(struct story *s, struct kho_node_change change)
{
    struct call_result call = {0};
    return story_finish(s, &call, submit_node_change(&call, s->admin, &change, 0));
}

uint8_t *story_forge_map(struct story *s, const struct map *map, uint64_t epoch, uint64_t watermark)
{
    uint8_t *bytes = raw_map_forge(map, epoch, watermark);
    if (s->cluster->options.level != KHO_SECURITY_OFF)
        assert_int_equal(map_sign(&s->cluster->admin.crypto, bytes, map->length), 0);
    return bytes;
}

static struct medium_owner owner_of(const struct story *s, const struct vdisk *disk)
{
    for (const struct node *node = s->nodes;; node++)
        for (uint32_t shard = 0; shard < node->shard_count; shard++)
            if (node->shards[shard].disk == disk)
                return (struct medium_owner){.cluster = s->cluster->id,
                                             .incarnation = node->incarnation,
                                             .shard = shard,
                                             .keyring = &node->keyring};
}

bool story_corrupt(struct story *s, struct vdisk *disk, const void *value, size_t len)
{
    const struct medium_owner owner = owner_of(s, disk);
    const struct kho_id hash = value != NULL ? content_hash(value, len) : (struct kho_id){{0}};
    struct medium_scan scan;
    bool found = false;
    assert_true(medium_scan_disk(&scan, disk, &owner));
    for (size_t i = 0; i < scan.count && !found; i++) {
        const struct medium_record *record = &scan.records[i];
        const struct file_name name = {.kind = FILE_SEGMENT, .id = record->segment};
        uint8_t byte;
        if (!kho_id_equal(&record->hash, &hash))
            continue;
        assert_int_equal(vdisk_peek(disk, name, record->offset + BLOCK_HEADER, &byte, 1), 1);
        byte ^= 1;
        found = vdisk_poke(disk, name, record->offset + BLOCK_HEADER, &byte, 1);
    }
    medium_scan_fini(&scan);
    return found;
}

void story_wipe(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    node_wipe(&s->nodes[node]);
    story_start(s, node);
}

void story_certify(struct story *s, unsigned node, const char *name)
{
    node_kill(&s->nodes[node]);
    fake_crypto_init(&s->nodes[node].credentials, KHO_ROLE_NODE, name, node);
    story_wipe(s, node);
}
