/* cluster_rig.c: the operations and checks that the cluster stories share (see cluster_rig.h). */
#include "tests/failure/stories/cluster_rig.h"

#include "tests/failure/inject/failure.h"

#include "tests/sim/cluster/raw_conn.h"

#include <errno.h>

/* --- Values ----------------------------------------------------------------------------------- */

uint8_t *cluster_rig_value_bytes(uint64_t id, uint32_t len)
{
    uint8_t *bytes = malloc(len + 8u);
    uint64_t state = id * 77;
    KHO_ASSERT(bytes != NULL);
    /* Half of the value is repetitive, so that small values are compressed together. */
    for (uint32_t at = 0; at < len; at += 8)
        kho_store64(bytes + at, at / 64 % 2 == 0 ? id : kho_splitmix(&state));
    kho_store64(bytes, id);
    return bytes;
}

static uint64_t value_new(struct cluster_rig *t, uint32_t len)
{
    KHO_ASSERT(t->value_count < VALUES && len >= 8);
    t->lens[t->value_count] = len;
    return t->value_count++;
}

static uint64_t value_read(const struct cluster_rig *t, uint32_t key, const uint8_t *bytes,
                           size_t len)
{
    uint64_t id = len >= 8 ? kho_load64(bytes) : 0;
    if (id == 0 || id >= t->value_count || t->lens[id] != len)
        failure_violation("key %u: read a value of %zu bytes that was never written", key, len);
    uint8_t *right = cluster_rig_value_bytes(id, t->lens[id]);
    bool same = memcmp(right, bytes, len) == 0;
    free(right);
    if (!same)
        failure_violation("key %u: value %llu was read with wrong bytes", key,
                          (unsigned long long)id);
    return id;
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* Reports any failure that the simulator has detected as a violation. The exception is that
 * creating a shard or a client failed with -ENOMEM, which an injected failure may cause. */
void cluster_rig_check(struct cluster_rig *t)
{
    if (!t->sim.failed)
        return;
    if (strstr(t->sim.failure, "_create") == NULL || strstr(t->sim.failure, " -12") == NULL)
        failure_violation("%s", t->sim.failure);
    t->sim.failed = false;
}

/* Runs until a call has finished. `rc` is the result of submitting it. Returns false if the
 * submission failed. */
static bool call_ends(struct cluster_rig *t, struct call_result *a, int rc, const char *what)
{
    if (rc != 0) {
        failure_check_status(rc, what);
        return false;
    }
    if (!call_result_wait(a, t->client, 700 * SIM_S)) {
        cluster_rig_check(t);
        failure_violation("%s did not complete", what);
    }
    cluster_rig_check(t);
    failure_check_status(a->status, what);
    return true;
}

uint32_t cluster_rig_key_new(struct cluster_rig *t, const char *name, bool event)
{
    KHO_ASSERT(t->key_count < KEYS);
    uint32_t key = history_key(&t->history);
    KHO_ASSERT(key == t->key_count++);
    t->keys[key].event = event;
    if (name != NULL) {
        t->keys[key].known = true;
        t->keys[key].len = strlen(name);
        memcpy(t->keys[key].bytes, name, t->keys[key].len);
    }
    return key;
}

static void write_record_result(struct cluster_rig *t, size_t op, const struct kho_result *r)
{
    struct version version = {.counter = r->version.counter, .writer = r->version.writer};
    enum history_result end = r->outcome == KHO_APPLIED       ? HISTORY_OK
                              : r->outcome == KHO_NOT_APPLIED ? HISTORY_NO_EFFECT
                                                              : HISTORY_IN_DOUBT;
    failure_check_status(r->status, "a write");
    if ((end == HISTORY_OK) != (r->status == 0))
        failure_violation("a write ended with status %d and outcome %d", r->status,
                          (int)r->outcome);
    history_end(&t->history, op, end, 0, version);
}

void cluster_rig_write_many(struct cluster_rig *t, enum client_verb verb, uint32_t first,
                            uint32_t count, uint32_t len)
{
    struct kho_item items[BATCH] = {0};
    uint8_t *values[BATCH] = {0};
    size_t ops[BATCH];
    struct call_result a = {0};
    KHO_ASSERT(count <= BATCH);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t key = first + i;
        uint64_t id = verb == CLIENT_DEL ? 0 : value_new(t, len);
        if (t->keys[key].known) {
            items[i].key = t->keys[key].bytes;
            items[i].key_len = t->keys[key].len;
        }
        if (id != 0) {
            items[i].value = values[i] = cluster_rig_value_bytes(id, len);
            items[i].value_len = len;
        }
        ops[i] = history_begin(&t->history, key, 0, HISTORY_WRITE, id);
    }
    int rc = submit_records(&a, t->client, verb, t->keys[first].event ? "events" : "records", items,
                            count, 0);
    for (uint32_t i = 0; i < count; i++)
        free(values[i]);
    bool began = call_ends(t, &a, rc, "a write");
    if (began && a.count != count)
        failure_violation("a batch of %u records has %zu results", count, a.count);
    for (uint32_t i = 0; i < count; i++) {
        if (!began) {
            history_end(&t->history, ops[i], HISTORY_NO_EFFECT, 0, (struct version){0});
            continue;
        }
        const struct kho_result *r = &a.results[i];
        write_record_result(t, ops[i], r);
        if (verb == CLIENT_APPEND && r->key != NULL && r->key_len == 16) {
            t->keys[first + i].known = true;
            t->keys[first + i].len = r->key_len;
            memcpy(t->keys[first + i].bytes, r->key, r->key_len);
        }
    }
    call_result_fini(&a);
}

uint32_t cluster_rig_put(struct cluster_rig *t, const char *name, uint32_t len)
{
    uint32_t key = cluster_rig_key_new(t, name, false);
    cluster_rig_write_many(t, CLIENT_PUT, key, 1, len);
    return key;
}

void cluster_rig_read_one(struct cluster_rig *t, uint32_t key, bool must)
{
    struct call_result a = {0};
    if (!t->keys[key].known)
        return;
    struct kho_item item = {.key = t->keys[key].bytes, .key_len = t->keys[key].len};
    size_t op = history_begin(&t->history, key, 0, HISTORY_READ, 0);
    int rc = submit_records(&a, t->client, CLIENT_GET, t->keys[key].event ? "events" : "records",
                            &item, 1, 0);
    bool began = call_ends(t, &a, rc, "a get");
    int status = began && a.count == 1 ? a.results[0].status : rc != 0 ? rc : KHO_EINTERNAL;
    failure_check_status(status, "a get");
    bool reported = status == 0 || status == KHO_ENOTFOUND;
    uint64_t value = 0;
    struct version version = {0};
    if (must && !reported)
        failure_violation("key %u cannot be read after the failure ended: %d", key, status);
    if (status == 0 && (a.results[0].value == NULL && a.results[0].value_len > 0))
        failure_violation("key %u: a get succeeded but returned no value", key);
    if (status == 0)
        value = value_read(t, key, a.results[0].value, a.results[0].value_len);
    if (reported)
        version = (struct version){.counter = a.results[0].version.counter,
                                   .writer = a.results[0].version.writer};
    history_end(&t->history, op, reported ? HISTORY_OK : HISTORY_NO_EFFECT, value, version);
    call_result_fini(&a);
}

void cluster_rig_list(struct cluster_rig *t, bool must)
{
    struct kho_cursor cursor = {{0}};
    for (int done = 0, pages = 0; !done && pages < 20; pages++) {
        struct call_result a = {0};
        int rc = submit_list(&a, t->client, "records", &cursor, 30, KHO_LIST_WITH_VALUES, 0);
        bool ok = call_ends(t, &a, rc, "a list") && a.status == 0;
        if (must && !ok)
            failure_violation("a list failed after the failure ended: %d, %d", rc, a.status);
        for (size_t i = 0; i < a.count && ok; i++)
            if (a.results[i].value != NULL && a.results[i].status == 0)
                value_read(t, 0, a.results[i].value, a.results[i].value_len);
        cursor = a.next_cursor;
        done = a.list_done || !ok;
        call_result_fini(&a);
    }
}

int cluster_rig_wait(struct cluster_rig *t, struct call_result *a, int rc, const char *what)
{
    bool began = call_ends(t, a, rc, what);
    int status = began ? a->status : rc;
    call_result_fini(a);
    return status;
}

int cluster_rig_flush(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_flush(&a, t->client, 20000), "a flush");
}
int cluster_rig_compare(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_verify(&a, t->client, NULL, 20000), "a comparison");
}
int cluster_rig_repair(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_repair(&a, t->client, NULL), "a repair");
}
int cluster_rig_push(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_map_push(&a, t->client, 20000), "a map push");
}
int cluster_rig_create(struct cluster_rig *t, const char *name)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_collection_create(&a, t->client, name, 20000),
                            "a collection create");
}
int cluster_rig_grant(struct cluster_rig *t, const char *service, uint32_t collection,
                      uint32_t rights)
{
    struct call_result a = {0};
    struct kho_security_change change = {.action = KHO_SECURITY_GRANT,
                                         .grant = {.purpose = "test",
                                                   .collection = collection,
                                                   .rights = rights,
                                                   .until_s = FAKE_FOREVER_S}};
    snprintf(change.grant.service, sizeof change.grant.service, "%s", service);
    return cluster_rig_wait(t, &a, submit_security_change(&a, t->client, &change, 20000),
                            "a grant");
}
int cluster_rig_readmit(struct cluster_rig *t, unsigned node)
{
    struct call_result a = {0};
    return cluster_rig_wait(
        t, &a, submit_readmit(&a, t->client, t->cluster->nodes[node].name, 20000), "a readmission");
}
int cluster_rig_status(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_status(&a, t->client, 20000), "a status call");
}
int cluster_rig_principals(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_principals(&a, t->client, 20000), "a list of principals");
}
int cluster_rig_health(struct cluster_rig *t)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_health(&a, t->client, NULL, 20000), "a health call");
}

void cluster_rig_opened(struct cluster_rig *t)
{
    struct call_result a = {0};
    a.verb = CLIENT_OPENED;
    int rc = client_opened(t->client->client, 0, &a, sim_client_now(t->client), &a.call);
    if (rc == 0) {
        queue_push(&t->client->calls, &a.link);
        sim_client_step_soon(t->client);
    }
    cluster_rig_wait(t, &a, rc, "the wait for the client to open");
}

void cluster_rig_write_rejected(struct cluster_rig *t)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    uint8_t body[KHO_RECORD_PREFIX_MAX];
    struct record record = {
        .collection = 99,
        .key_len = 4,
        .version = {.counter = 1700000000000ull << KHO_COUNTER_TIME_BITS, .writer = 7},
        .raw_len = 5,
        .stored_len = 5,
        .hash = content_hash("value", 5),
        .key = (const uint8_t *)"lost",
        .value = (const uint8_t *)"value"};
    size_t len = record_encode(&record, body);
    int rc = raw_open(&raw, &t->cluster->nodes[0], &t->cluster->id, 0);
    if (rc == 0 && raw.hello.status == 0) {
        raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
        rc = raw_receive(&raw, &header, &response);
        if (rc == 0 && header.status == 0 && (int32_t)kho_load32(response) == 0)
            failure_violation("a write to a collection that does not exist was acknowledged");
    }
    cluster_rig_check(t);
    raw_close(&raw);
}

/* --- Nodes ------------------------------------------------------------------------------------ */

void cluster_rig_restart_node(struct cluster_rig *t, unsigned index, bool kill, bool must)
{
    struct node *node = &t->cluster->nodes[index];
    if (kill) {
        node_kill(node);
    } else {
        node_stop(node);
        cluster_run(t->cluster, 10 * SIM_S); /* longer than the node waits for its clients */
        cluster_rig_check(t);
        if (node->up && !(failure_is(FAILURE_LATENESS)))
            failure_violation("%s did not stop", node->name);
    }
    for (int tries = 0; tries < (must ? 3 : 1) && !node_serving(node); tries++) {
        if (!node->up)
            node_start(node);
        cluster_rig_check(t);
        if (node->up)
            node_wait_serving(node, 60 * SIM_S);
        cluster_rig_check(t);
    }
    if (must && !node_serving(node))
        failure_violation("%s did not start without an injected failure: %s", node->name,
                          node->failure);
}

bool cluster_rig_ensure_client(struct cluster_rig *t, bool must)
{
    for (int tries = 0; tries < 3 && t->client->client == NULL; tries++) {
        sim_client_start(t->client);
        cluster_rig_check(t);
    }
    if (must && t->client->client == NULL)
        failure_violation("cannot create a client after the failure ended");
    return t->client->client != NULL;
}

void cluster_rig_close_client(struct cluster_rig *t)
{
    struct sim_client *end = t->client;
    client_close(end->client, NULL, sim_client_now(end));
    sim_client_step_soon(end);
    for (int i = 0; i < 1000 && !client_closed(end->client); i++) {
        cluster_run(t->cluster, 100 * SIM_MS);
        cluster_rig_check(t);
    }
    if (!client_closed(end->client))
        failure_violation("the client did not close");
    sim_client_crash(end);
}

/* --- Begin and end ---------------------------------------------------------------------------- */

struct cluster_rig *cluster_rig_begin(const struct cluster_options *given)
{
    struct cluster_rig *t = calloc(1, sizeof *t);
    struct cluster_options options;
    KHO_ASSERT(t != NULL);
    cluster_options_init(&options);
    if (given != NULL)
        options = *given;
    options.segment_bytes = 2ull << 20;
    options.footer_entries = 10;
    options.compact_dead_percent = 10;
    options.deadline_ms = 3000;
    options.external_io_failures = true;
    sim_init(&t->sim, 5, getenv("KHO_STORY") != NULL);
    history_init(&t->history, &t->sim);
    t->value_count = 1;
    t->cluster = cluster_create(&t->sim, &options);
    cluster_rig_check(t);
    t->client = &t->cluster->clients[0];
    return t;
}

void cluster_rig_end(struct cluster_rig *t)
{
    failure_end();
    cluster_rig_ensure_client(t, true);
    for (unsigned i = 0; i < t->cluster->options.nodes; i++)
        if (!node_serving(&t->cluster->nodes[i]))
            cluster_rig_restart_node(t, i, true, true);
    /* Restart the first node, as an admin would: a shard may have failed or fallen behind. */
    cluster_rig_restart_node(t, 0, true, true);
    cluster_run(t->cluster, 10 * SIM_S);
    cluster_rig_check(t);
    int rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        rc = cluster_rig_push(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("a map push failed after the failure ended: %d", rc);
    for (uint32_t i = 0; i < t->key_count; i++)
        cluster_rig_read_one(t, i, true);
    cluster_rig_flush(t);
    rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        rc = cluster_rig_repair(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("a repair failed after the failure ended: %d", rc);
    if (cluster_rig_compare(t) != 0)
        failure_violation("a comparison failed after the failure ended");
    /* Restart all nodes and check again, so that the data comes from the disks alone. */
    for (unsigned i = 0; i < t->cluster->options.nodes; i++)
        cluster_rig_restart_node(t, i, i % 2 == 0, true);
    for (uint32_t i = 0; i < t->key_count; i++)
        cluster_rig_read_one(t, i, true);
    cluster_rig_list(t, true);
    check_history(&t->history);
    cluster_rig_check(t);
    cluster_rig_close_client(t);
    for (unsigned i = 0; i < t->cluster->options.nodes; i++) {
        node_stop(&t->cluster->nodes[i]);
        cluster_run(t->cluster, 5 * SIM_S);
        cluster_rig_check(t);
        if (t->cluster->nodes[i].up)
            failure_violation("%s did not stop", t->cluster->nodes[i].name);
    }
    cluster_destroy(t->cluster);
    history_fini(&t->history);
    sim_fini(&t->sim);
    free(t);
    failure_check_heap();
}
