/* tale.c: what the stories of a cluster are told with (tale.h). */
#include "tests/failure/stories/cluster_rig.h"

#include "tests/failure/inject/failure.h"

#include "tests/sim/cluster/raw_conn.h"

#include <errno.h>

/* --- Values ----------------------------------------------------------------------------------- */

uint8_t *tale_value_bytes(uint64_t id, uint32_t len)
{
    uint8_t *bytes = malloc(len + 8u);
    uint64_t state = id * 77;
    KHO_ASSERT(bytes != NULL);
    /* Half of it repeats, so that small ones are packed together. */
    for (uint32_t at = 0; at < len; at += 8)
        kho_store64(bytes + at, at / 64 % 2 == 0 ? id : kho_splitmix(&state));
    kho_store64(bytes, id);
    return bytes;
}

static uint64_t value_new(struct tale *t, uint32_t len)
{
    KHO_ASSERT(t->value_count < VALUES && len >= 8);
    t->lens[t->value_count] = len;
    return t->value_count++;
}

static uint64_t value_read(const struct tale *t, uint32_t key, const uint8_t *bytes, size_t len)
{
    uint64_t id = len >= 8 ? kho_load64(bytes) : 0;
    if (id == 0 || id >= t->value_count || t->lens[id] != len)
        failure_violation("key %u: %zu bytes were read that nobody wrote", key, len);
    uint8_t *right = tale_value_bytes(id, t->lens[id]);
    bool same = memcmp(right, bytes, len) == 0;
    free(right);
    if (!same)
        failure_violation("key %u: value %llu was read with wrong bytes", key,
                          (unsigned long long)id);
    return id;
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* What the simulation itself found, but for cores that couldn't be made. */
void tale_look(struct tale *t)
{
    if (!t->sim.failed)
        return;
    if (strstr(t->sim.failure, "create says -12") == NULL)
        failure_violation("%s", t->sim.failure);
    t->sim.failed = false;
}

/* The call began with `rc`; runs until it has ended. False: it never began. */
static bool call_ends(struct tale *t, struct answer *a, int rc, const char *what)
{
    if (rc != 0) {
        failure_typed(rc, what);
        return false;
    }
    if (!answer_wait(a, t->client, 700 * SIM_S)) {
        tale_look(t);
        failure_violation("%s never ends", what);
    }
    tale_look(t);
    failure_typed(a->status, what);
    return true;
}

uint32_t tale_key_new(struct tale *t, const char *name, bool event)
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

static void write_told(struct tale *t, size_t op, const struct kho_result *r)
{
    struct version version = {.counter = r->version.counter, .writer = r->version.writer};
    enum history_end end = r->outcome == KHO_APPLIED       ? HISTORY_OK
                           : r->outcome == KHO_NOT_APPLIED ? HISTORY_NOT
                                                           : HISTORY_IN_DOUBT;
    failure_typed(r->status, "a write");
    if ((end == HISTORY_OK) != (r->status == 0))
        failure_violation("a write ended with status %d and outcome %d", r->status,
                          (int)r->outcome);
    history_end(&t->history, op, end, 0, version);
}

void tale_write_many(struct tale *t, enum client_verb verb, uint32_t first, uint32_t count,
                     uint32_t len)
{
    struct kho_item items[BATCH] = {0};
    uint8_t *values[BATCH] = {0};
    size_t ops[BATCH];
    struct answer a = {0};
    KHO_ASSERT(count <= BATCH);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t key = first + i;
        uint64_t id = verb == CLIENT_DEL ? 0 : value_new(t, len);
        if (t->keys[key].known) {
            items[i].key = t->keys[key].bytes;
            items[i].key_len = t->keys[key].len;
        }
        if (id != 0) {
            items[i].value = values[i] = tale_value_bytes(id, len);
            items[i].value_len = len;
        }
        ops[i] = history_begin(&t->history, key, 0, HISTORY_WRITE, id);
    }
    int rc = answer_records(&a, t->client, verb, t->keys[first].event ? "events" : "records", items,
                            count, 0);
    for (uint32_t i = 0; i < count; i++)
        free(values[i]);
    bool began = call_ends(t, &a, rc, "a write");
    if (began && a.count != count)
        failure_violation("a batch of %u records has %zu results", count, a.count);
    for (uint32_t i = 0; i < count; i++) {
        if (!began) {
            history_end(&t->history, ops[i], HISTORY_NOT, 0, (struct version){0});
            continue;
        }
        const struct kho_result *r = &a.results[i];
        write_told(t, ops[i], r);
        if (verb == CLIENT_APPEND && r->key != NULL && r->key_len == 16) {
            t->keys[first + i].known = true;
            t->keys[first + i].len = r->key_len;
            memcpy(t->keys[first + i].bytes, r->key, r->key_len);
        }
    }
    answer_fini(&a);
}

uint32_t tale_put(struct tale *t, const char *name, uint32_t len)
{
    uint32_t key = tale_key_new(t, name, false);
    tale_write_many(t, CLIENT_PUT, key, 1, len);
    return key;
}

void tale_read_one(struct tale *t, uint32_t key, bool must)
{
    struct answer a = {0};
    if (!t->keys[key].known)
        return;
    struct kho_item item = {.key = t->keys[key].bytes, .key_len = t->keys[key].len};
    size_t op = history_begin(&t->history, key, 0, HISTORY_READ, 0);
    int rc = answer_records(&a, t->client, CLIENT_GET, t->keys[key].event ? "events" : "records",
                            &item, 1, 0);
    bool began = call_ends(t, &a, rc, "a get");
    int status = began && a.count == 1 ? a.results[0].status : rc != 0 ? rc : KHO_EINTERNAL;
    failure_typed(status, "a get");
    bool told = status == 0 || status == KHO_ENOTFOUND;
    uint64_t value = 0;
    struct version version = {0};
    if (must && !told)
        failure_violation("key %u can't be read when all is well: %d", key, status);
    if (status == 0 && (a.results[0].value == NULL && a.results[0].value_len > 0))
        failure_violation("key %u: a get without its value", key);
    if (status == 0)
        value = value_read(t, key, a.results[0].value, a.results[0].value_len);
    if (told)
        version = (struct version){.counter = a.results[0].version.counter,
                                   .writer = a.results[0].version.writer};
    history_end(&t->history, op, told ? HISTORY_OK : HISTORY_NOT, value, version);
    answer_fini(&a);
}

void tale_list(struct tale *t, bool must)
{
    struct kho_cursor cursor = {{0}};
    for (int done = 0, pages = 0; !done && pages < 20; pages++) {
        struct answer a = {0};
        int rc = answer_list(&a, t->client, "records", &cursor, 30, KHO_LIST_WITH_VALUES, 0);
        bool well = call_ends(t, &a, rc, "a list") && a.status == 0;
        if (must && !well)
            failure_violation("a list fails when all is well: %d, %d", rc, a.status);
        for (size_t i = 0; i < a.count && well; i++)
            if (a.results[i].value != NULL && a.results[i].status == 0)
                value_read(t, 0, a.results[i].value, a.results[i].value_len);
        cursor = a.next;
        done = a.list_done || !well;
        answer_fini(&a);
    }
}

int tale_simple(struct tale *t, struct answer *a, int rc, const char *what)
{
    bool began = call_ends(t, a, rc, what);
    int status = began ? a->status : rc;
    answer_fini(a);
    return status;
}

int tale_flush(struct tale *t)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_flush(&a, t->client, 20000), "a flush");
}
int tale_compare(struct tale *t, enum client_verb verb)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_compare(&a, t->client, verb, NULL, 20000), "a comparison");
}
int tale_repair(struct tale *t)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_repair(&a, t->client, NULL), "a repair");
}
int tale_push(struct tale *t)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_map_push(&a, t->client, 20000), "a map push");
}
int tale_create(struct tale *t, const char *name)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_collection_create(&a, t->client, name, 20000), "a creation");
}
int tale_readmit(struct tale *t, unsigned node)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_readmit(&a, t->client, t->cluster->nodes[node].name, 20000),
                       "a readmission");
}
int tale_status(struct tale *t)
{
    struct answer a = {0};
    return tale_simple(t, &a, answer_status(&a, t->client, 20000), "a status");
}

void tale_opened(struct tale *t)
{
    struct answer a = {0};
    a.verb = CLIENT_OPENED;
    int rc = client_opened(t->client->client, &a, client_end_now(t->client), &a.call);
    if (rc == 0) {
        queue_push(&t->client->answers, &a.link);
        client_end_turn_soon(t->client);
    }
    tale_simple(t, &a, rc, "opened");
}

void tale_refused(struct tale *t)
{
    struct raw raw;
    struct wire_head head;
    const uint8_t *answer;
    uint8_t body[KHO_RECORD_HEAD + 64];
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
        rc = raw_receive(&raw, &head, &answer);
        if (rc == 0 && head.status == 0 && (int32_t)kho_load32(answer) == 0)
            failure_violation("a write to a collection that isn't there was acknowledged");
    }
    tale_look(t);
    raw_close(&raw);
}

/* --- Nodes ------------------------------------------------------------------------------------ */

void tale_node_again(struct tale *t, unsigned index, bool kill, bool must)
{
    struct node *node = &t->cluster->nodes[index];
    if (kill) {
        node_kill(node);
    } else {
        node_stop(node);
        cluster_run(t->cluster, 10 * SIM_S); /* longer than what it waits for its clients */
        tale_look(t);
        if (node->up && !(failure_is(FAILURE_LATENESS)))
            failure_violation("%s doesn't stop", node->name);
    }
    for (int tries = 0; tries < (must ? 3 : 1) && !node_serving(node); tries++) {
        if (!node->up)
            node_start(node);
        tale_look(t);
        if (node->up)
            node_wait_serving(node, 60 * SIM_S);
        tale_look(t);
    }
    if (must && !node_serving(node))
        failure_violation("%s doesn't come up when all is well: %s", node->name, node->failure);
}

bool tale_client_there(struct tale *t, bool must)
{
    for (int tries = 0; tries < 3 && t->client->client == NULL; tries++) {
        client_end_start(t->client);
        tale_look(t);
    }
    if (must && t->client->client == NULL)
        failure_violation("no client can be made when all is well");
    return t->client->client != NULL;
}

void tale_client_closes(struct tale *t)
{
    struct client_end *end = t->client;
    client_close(end->client, NULL, client_end_now(end));
    client_end_turn_soon(end);
    for (int i = 0; i < 1000 && !client_closed(end->client); i++) {
        cluster_run(t->cluster, 100 * SIM_MS);
        tale_look(t);
    }
    if (!client_closed(end->client))
        failure_violation("a client never closes");
    client_end_crash(end);
}

/* --- Begin and end ---------------------------------------------------------------------------- */

struct tale *tale_begin(const struct cluster_options *given)
{
    struct tale *t = calloc(1, sizeof *t);
    struct cluster_options options;
    KHO_ASSERT(t != NULL);
    cluster_options_init(&options);
    if (given != NULL)
        options = *given;
    options.segment_bytes = 2ull << 20;
    options.footer_entries = 10;
    options.compact_dead_percent = 10;
    options.deadline_ms = 3000;
    options.ops_fail = true;
    sim_init(&t->sim, 5, getenv("KHO_STORY") != NULL);
    history_init(&t->history, &t->sim);
    t->value_count = 1;
    t->cluster = cluster_create(&t->sim, &options);
    tale_look(t);
    t->client = &t->cluster->clients[0];
    return t;
}

void tale_end(struct tale *t)
{
    failure_end();
    tale_client_there(t, true);
    for (unsigned i = 0; i < t->cluster->options.nodes; i++)
        if (!node_serving(&t->cluster->nodes[i]))
            tale_node_again(t, i, true, true);
    /* A shard that failed for good, or that is behind, is mended as an admin would. */
    tale_node_again(t, 0, true, true);
    cluster_run(t->cluster, 10 * SIM_S);
    tale_look(t);
    int rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        rc = tale_push(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("the map can't be brought when all is well: %d", rc);
    for (uint32_t i = 0; i < t->key_count; i++)
        tale_read_one(t, i, true);
    tale_flush(t);
    rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        rc = tale_repair(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("a repair fails when all is well: %d", rc);
    if (tale_compare(t, CLIENT_VERIFY) != 0)
        failure_violation("a comparison fails when all is well");
    /* Once more from the disks alone. */
    for (unsigned i = 0; i < t->cluster->options.nodes; i++)
        tale_node_again(t, i, i % 2 == 0, true);
    for (uint32_t i = 0; i < t->key_count; i++)
        tale_read_one(t, i, true);
    tale_list(t, true);
    check_history(&t->history);
    tale_look(t);
    tale_client_closes(t);
    for (unsigned i = 0; i < t->cluster->options.nodes; i++) {
        node_stop(&t->cluster->nodes[i]);
        cluster_run(t->cluster, 5 * SIM_S);
        tale_look(t);
        if (t->cluster->nodes[i].up)
            failure_violation("%s doesn't stop", t->cluster->nodes[i].name);
    }
    cluster_destroy(t->cluster);
    history_fini(&t->history);
    sim_fini(&t->sim);
    free(t);
    failure_check_heap();
}
