/* call_result.c: submits calls and copies their results, because the client core keeps a result
 * valid for only one step. */
#include "tests/sim/cluster/call_result.h"

static void *copy_bytes(const void *bytes, size_t len)
{
    uint8_t *copy = malloc(len + 1);
    KHO_ASSERT(copy != NULL);
    if (len > 0)
        memcpy(copy, bytes, len);
    copy[len] = 0;
    return copy;
}

static char *copy_string(const char *text)
{
    return text != NULL ? copy_bytes(text, strlen(text)) : NULL;
}

static void copy_metrics(const struct kho_node_status *from, struct kho_node_status *to)
{
    if (from->version == NULL)
        return;
    to->version = copy_string(from->version);
    to->commit_latency = copy_bytes(from->commit_latency, sizeof *from->commit_latency);
    to->operation_count = from->operation_count;
    to->operations = copy_bytes(from->operations, from->operation_count * sizeof *from->operations);
}

void call_result_fini(struct call_result *result)
{
    /* If the caller has given up waiting, the call is still in flight although its result is about
     * to go out of scope. Unlink the result, so that the call's completion cannot write to it. */
    if (!result->done && result->link.next != NULL)
        queue_remove(&result->link);
    for (size_t i = 0; i < result->count; i++) {
        if (result->results != NULL) {
            free((void *)(uintptr_t)result->results[i].key);
            free((void *)(uintptr_t)result->results[i].value);
            free((void *)(uintptr_t)result->results[i].detail);
        }
        if (result->verify != NULL)
            free((void *)(uintptr_t)result->verify[i].collection);
        if (result->nodes != NULL) {
            free((void *)(uintptr_t)result->nodes[i].name);
            free((void *)(uintptr_t)result->nodes[i].stats);
            free((void *)(uintptr_t)result->nodes[i].version);
            free((void *)(uintptr_t)result->nodes[i].commit_latency);
            free((void *)(uintptr_t)result->nodes[i].operations);
        }
    }
    free(result->results);
    free(result->verify);
    free(result->checks);
    free(result->conflicts);
    free(result->receipt);
    free(result->principals);
    free(result->nodes);
    free((void *)(uintptr_t)result->audit.blocks);
    memset(result, 0, sizeof *result);
}

static void *alloc_array(size_t count, size_t size)
{
    void *array = calloc(count > 0 ? count : 1, size);
    KHO_ASSERT(array != NULL);
    return array;
}

static void copy_records(struct call_result *result, const struct client_done *done)
{
    result->count = done->records.count;
    result->results = alloc_array(result->count, sizeof *result->results);
    result->next_cursor = done->records.next;
    result->list_done = done->records.done;
    if (done->verb == CLIENT_FEED && done->status == 0)
        result->feed_cursor = done->records.feed_cursor;
    for (size_t i = 0; i < result->count; i++) {
        result->results[i] = done->records.results[i];
        const struct kho_result *r = &done->records.results[i];
        result->results[i].key = r->key != NULL ? copy_bytes(r->key, r->key_len) : NULL;
        result->results[i].value = r->value != NULL ? copy_bytes(r->value, r->value_len) : NULL;
        result->results[i].detail = copy_string(r->detail);
    }
}

static void *plain_allocate(size_t size, void *arg)
{
    (void)arg;
    return malloc(size);
}

static void plain_release(void *memory, void *arg)
{
    (void)arg;
    free(memory);
}

/* The heap is that of this file, in which no failures are injected. */
static void copy_receipt(struct call_result *result, const struct kho_receipt *receipt)
{
    const struct kho_heap heap = {.allocate = plain_allocate, .release = plain_release};
    struct fake_crypto verifier;
    const char *reason;
    if (receipt == NULL)
        return;
    fake_crypto_init(&verifier, KHO_ROLE_AUDITOR, "verifier", 0);
    int status = receipt_verify(&verifier.crypto, &heap, receipt->bytes, receipt->len,
                                &result->receipt, &reason);
    KHO_ASSERT(status == 0 && result->receipt->state == receipt->state);
}

static void copy_completion(struct call_result *result, const struct client_done *done)
{
    switch (done->verb) {
    case CLIENT_PUT:
    case CLIENT_DEL:
    case CLIENT_APPEND:
    case CLIENT_GET:
    case CLIENT_STAT:
    case CLIENT_LIST:
    case CLIENT_FEED:
    case CLIENT_SCAN:
        copy_records(result, done);
        break;
    case CLIENT_VERIFY:
        result->count = done->verify.count;
        result->verify = alloc_array(result->count, sizeof *result->verify);
        for (size_t i = 0; i < result->count; i++) {
            result->verify[i] = done->verify.results[i];
            result->verify[i].collection = copy_string(result->verify[i].collection);
        }
        break;
    case CLIENT_VERIFY_DEEP:
        result->deep = done->verify_deep;
        result->conflicts = alloc_array(result->deep.conflict_count, sizeof *result->conflicts);
        for (size_t i = 0; i < result->deep.conflict_count; i++)
            result->conflicts[i] = done->verify_deep.conflicts[i];
        result->count = done->verify_deep.check_count;
        result->checks = alloc_array(result->count, sizeof *result->checks);
        for (size_t i = 0; i < result->count; i++)
            result->checks[i] = done->verify_deep.checks[i];
        break;
    case CLIENT_STATUS:
        result->count = done->node_status.count;
        result->nodes = alloc_array(result->count, sizeof *result->nodes);
        for (size_t i = 0; i < result->count; i++) {
            result->nodes[i] =
                (struct kho_node_status){.name = copy_string(done->node_status.nodes[i].name),
                                         .status = done->node_status.nodes[i].status,
                                         .epoch = done->node_status.nodes[i].epoch,
                                         .map_conflict = done->node_status.nodes[i].map_conflict};
            result->nodes[i].stats =
                copy_bytes(done->node_status.nodes[i].stats, STAT_COUNT * sizeof(uint64_t));
            copy_metrics(&done->node_status.nodes[i], &result->nodes[i]);
        }
        break;
    case CLIENT_PRINCIPALS:
        result->count = done->principals.count;
        result->principals =
            copy_bytes(done->principals.entries, result->count * sizeof *result->principals);
        break;
    case CLIENT_AUDIT:
        result->audit = done->audit;
        result->audit.blocks = copy_bytes(done->audit.blocks, done->audit.len);
        break;
    case CLIENT_HEALTH:
        result->health = done->health;
        result->health.nodes = NULL;
        result->health.node_health = NULL;
        result->health.unavailable = NULL;
        if (done->health.unavailable != NULL)
            memcpy(result->unavailable, done->health.unavailable,
                   (done->health.partitions + 7) / 8);
        for (size_t i = 0; i < done->health.node_count; i++)
            result->node_health[i] = done->health.node_health[i];
        break;
    case CLIENT_MEMBER:
        result->node_change = done->member;
        break;
    case CLIENT_REPAIR:
        result->repair = done->repair;
        if (done->repair.loss_count > 0)
            result->loss = done->repair.losses[0];
        result->repair.losses = &result->loss;
        break;
    case CLIENT_REBALANCE_STATUS:
        result->rebalance = done->rebalance;
        if (result->rebalance.node != NULL)
            snprintf(result->rebalance_node, sizeof result->rebalance_node, "%s",
                     result->rebalance.node);
        result->rebalance.node = result->rebalance.node != NULL ? result->rebalance_node : NULL;
        break;
    case CLIENT_ERASE:
        copy_receipt(result, done->receipt);
        break;
    case CLIENT_LEASE:
        result->lease = done->lease;
        snprintf(result->lease_name, sizeof result->lease_name, "%s", done->lease.name);
        result->lease.name = result->lease_name;
        break;
    default:
        break;
    }
}

static void call_result_complete(struct call_result *result, uint64_t now_ns)
{
    queue_remove(&result->link);
    result->ended_ns = now_ns;
    result->done = true;
    if (result->on_done != NULL)
        result->on_done(result, result->arg);
}

/* Returns the call in flight that `done` completes, or NULL. It searches the list instead of
 * dereferencing done->context, which dangles if the caller has given up waiting. */
static struct call_result *call_result_find(struct sim_client *sim_client,
                                            const struct client_done *done)
{
    for (struct queue *link = sim_client->calls.next; link != &sim_client->calls;
         link = link->next) {
        struct call_result *result = KHO_CONTAINER_OF(link, struct call_result, link);
        if (result == done->context && result->verb == done->verb && result->call == done->call &&
            !result->done)
            return result;
    }
    return NULL;
}

void call_result_deliver(struct sim_client *sim_client, const struct client_done *done)
{
    struct sim *sim = sim_client->cluster->sim;
    struct call_result *result = call_result_find(sim_client, done);
    if (done->verb == CLIENT_CLOSED && queue_empty(&sim_client->calls))
        return; /* the client has closed, and no call was left in flight */
    if (done->last)
        sim_trace(sim, "client %u: call with verb %d ends with status %d", sim_client->index,
                  (int)done->verb, done->status);
    if (result == NULL) {
        sim_fail(sim, "client %u: call %llu completed but is not in flight", sim_client->index,
                 (unsigned long long)done->call);
        return;
    }
    if (!done->last)
        return;
    result->status = done->status;
    copy_completion(result, done);
    sim_hash_add(sim, (uint32_t)done->status);
    for (size_t i = 0; result->results != NULL && i < result->count; i++) {
        sim_hash_add(sim, (uint32_t)result->results[i].status);
        sim_hash_add(sim,
                     result->results[i].version.counter ^ XXH3_64bits(result->results[i].hash, 16));
    }
    call_result_complete(result, sim->now_ns);
}

void call_results_abandon(struct sim_client *sim_client)
{
    struct queue lost;
    queue_init(&lost);
    queue_append_all(&lost, &sim_client->calls);
    while (!queue_empty(&lost)) {
        struct call_result *result = KHO_CONTAINER_OF(lost.next, struct call_result, link);
        result->crashed = true;
        result->status = KHO_ECLOSED;
        call_result_complete(result, sim_client->cluster->sim->now_ns);
    }
}

bool call_results_wait_all(struct cluster *cluster, uint64_t ns)
{
    struct sim *sim = cluster->sim;
    uint64_t until = sim->now_ns + ns;
    for (uint32_t i = 0; i < cluster->client_count; i++)
        while (!queue_empty(&cluster->clients[i].calls)) {
            if (sim->failed || sim->now_ns >= until)
                return false;
            cluster_run(cluster, SIM_MS);
        }
    return true;
}

/* --- Submitting ------------------------------------------------------------------------------- */

static void call_result_reset(struct call_result *result, struct sim_client *sim_client,
                              enum client_verb verb)
{
    KHO_ASSERT(sim_client->client != NULL);
    void (*then)(struct call_result *result, void *arg) = result->on_done;
    void *arg = result->arg;
    memset(result, 0, sizeof *result);
    result->on_done = then;
    result->arg = arg;
    result->verb = verb;
    result->begun_ns = sim_client->cluster->sim->now_ns;
    const struct map *map = client_map(sim_client->client);
    result->lowest_epoch = map != NULL ? map->epoch : 0;
}

void call_results_note_epoch(struct sim_client *sim_client)
{
    const struct map *map = client_map(sim_client->client);
    QUEUE_FOREACH (link, &sim_client->calls) {
        struct call_result *result = KHO_CONTAINER_OF(link, struct call_result, link);
        result->lowest_epoch = kho_min(result->lowest_epoch, map != NULL ? map->epoch : 0);
    }
}

static int finish_submit(struct call_result *result, struct sim_client *sim_client, int rc)
{
    if (rc != 0)
        return rc;
    queue_push(&sim_client->calls, &result->link);
    sim_client_step_soon(sim_client);
    return 0;
}

/* A private copy of an argument. It is overwritten and freed as soon as the submitting function
 * returns. This checks the API's promise to copy names, keys, values and items before it
 * returns. */
struct borrowed {
    void *bytes;
    size_t len;
};

static void *borrow(struct borrowed *borrowed, const void *bytes, size_t len)
{
    *borrowed = (struct borrowed){.len = len};
    if (bytes == NULL)
        return NULL;
    borrowed->bytes = malloc(len > 0 ? len : 1);
    KHO_ASSERT(borrowed->bytes != NULL);
    if (len > 0)
        memcpy(borrowed->bytes, bytes, len);
    return borrowed->bytes;
}

static void release(struct borrowed *borrowed)
{
    sim_free_poisoned(borrowed->bytes, borrowed->len);
}

/* The buffers that one item of a batch refers to. */
enum { BORROWED_KEY, BORROWED_VALUE, BORROWED_TOKEN, BORROWED_PER_ITEM };

int submit_records(struct call_result *result, struct sim_client *sim_client, enum client_verb verb,
                   const char *collection, const struct kho_item *items, size_t count,
                   uint32_t deadline_ms)
{
    struct borrowed name, batch,
        *borrowed = alloc_array(count * BORROWED_PER_ITEM, sizeof *borrowed);
    struct kho_item *copies = borrow(&batch, items, count * sizeof *items);
    for (size_t i = 0; i < count; i++) {
        struct borrowed *item_buffers = &borrowed[i * BORROWED_PER_ITEM];
        copies[i].key = borrow(&item_buffers[BORROWED_KEY], items[i].key, items[i].key_len);
        copies[i].value = borrow(&item_buffers[BORROWED_VALUE], items[i].value, items[i].value_len);
        copies[i].token =
            borrow(&item_buffers[BORROWED_TOKEN], items[i].token, sizeof *items[i].token);
    }
    call_result_reset(result, sim_client, verb);
    /* The actor varies from call to call, from none to the longest, so that frames mix them. */
    char actor[KHO_ACTOR_MAX + 1] = "";
    uint64_t hash = XXH3_64bits_withSeed(&count, sizeof count,
                                         sim_client_now(sim_client).mono_ns + verb +
                                             (count > 0 ? items[0].value_len : 0));
    memset(actor, 'a' + (int)(hash % 26), (hash >> 8) % 5 * KHO_ACTOR_MAX / 4);
    client_set_actor(sim_client->client, sim_client->actor != NULL ? sim_client->actor : actor);
    int rc = client_records(sim_client->client, verb,
                            borrow(&name, collection, strlen(collection) + 1), copies, count,
                            deadline_ms, result, sim_client_now(sim_client), &result->call);
    for (size_t i = 0; i < count * BORROWED_PER_ITEM; i++)
        release(&borrowed[i]);
    release(&batch);
    release(&name);
    free(borrowed);
    return finish_submit(result, sim_client, rc);
}

int submit_list(struct call_result *result, struct sim_client *sim_client, const char *collection,
                const struct kho_cursor *from, size_t limit, unsigned flags, uint32_t deadline_ms)
{
    struct borrowed name, cursor;
    call_result_reset(result, sim_client, CLIENT_LIST);
    int rc = client_list(sim_client->client, borrow(&name, collection, strlen(collection) + 1),
                         borrow(&cursor, from, sizeof *from), limit, flags, deadline_ms, result,
                         sim_client_now(sim_client), &result->call);
    release(&name);
    release(&cursor);
    return finish_submit(result, sim_client, rc);
}

int submit_list_group(struct call_result *result, struct sim_client *sim_client,
                      const char *collection, const char *key, const struct kho_range *range,
                      const struct kho_cursor *from, size_t limit, unsigned flags,
                      uint32_t deadline_ms)
{
    struct borrowed group;
    call_result_reset(result, sim_client, CLIENT_LIST);
    const struct list_query query = {.collection = collection,
                                     .key = borrow(&group, key, strlen(key)),
                                     .key_len = strlen(key),
                                     .range = range,
                                     .from = from,
                                     .limit = limit,
                                     .flags = flags};
    int rc = client_list_group(sim_client->client, &query, deadline_ms, result,
                               sim_client_now(sim_client), &result->call);
    release(&group);
    return finish_submit(result, sim_client, rc);
}

int submit_scan(struct call_result *result, struct sim_client *sim_client, struct kho_scan *scan,
                uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_SCAN);
    return finish_submit(result, sim_client,
                         client_scan_next(sim_client->client, scan, deadline_ms, result,
                                          sim_client_now(sim_client), &result->call));
}

int submit_feed(struct call_result *result, struct sim_client *sim_client, struct kho_feed *feed,
                uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_FEED);
    return finish_submit(result, sim_client,
                         client_feed_next(sim_client->client, feed, deadline_ms, result,
                                          sim_client_now(sim_client), &result->call));
}

int submit_verify(struct call_result *result, struct sim_client *sim_client, const char *collection,
                  uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_VERIFY);
    return finish_submit(result, sim_client,
                         client_verify(sim_client->client, collection, deadline_ms, result,
                                       sim_client_now(sim_client), &result->call));
}

int submit_status(struct call_result *result, struct sim_client *sim_client, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_STATUS);
    return finish_submit(result, sim_client,
                         client_status(sim_client->client, deadline_ms, result,
                                       sim_client_now(sim_client), &result->call));
}

int submit_principals(struct call_result *result, struct sim_client *sim_client,
                      uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_PRINCIPALS);
    return finish_submit(result, sim_client,
                         client_principals(sim_client->client, deadline_ms, result,
                                           sim_client_now(sim_client), &result->call));
}

int submit_audit(struct call_result *result, struct sim_client *sim_client,
                 const struct kho_audit_request *request, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_AUDIT);
    return finish_submit(result, sim_client,
                         client_audit(sim_client->client, request, deadline_ms, result,
                                      sim_client_now(sim_client), &result->call));
}

int submit_health(struct call_result *result, struct sim_client *sim_client,
                  const struct kho_health_options *options, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_HEALTH);
    return finish_submit(result, sim_client,
                         client_health(sim_client->client, options, deadline_ms, result,
                                       sim_client_now(sim_client), &result->call));
}

int submit_verify_deep(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_verify_deep_options *options)
{
    call_result_reset(result, sim_client, CLIENT_VERIFY_DEEP);
    return finish_submit(result, sim_client,
                         client_verify_deep(sim_client->client, options, result,
                                            sim_client_now(sim_client), &result->call));
}

int submit_repair_with(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_repair_options *options)
{
    call_result_reset(result, sim_client, CLIENT_REPAIR);
    return finish_submit(result, sim_client,
                         client_repair(sim_client->client, options, result,
                                       sim_client_now(sim_client), &result->call));
}

int submit_repair(struct call_result *result, struct sim_client *sim_client, const char *collection)
{
    const struct kho_repair_options options = {.collection = collection};
    return submit_repair_with(result, sim_client, &options);
}

int submit_flush(struct call_result *result, struct sim_client *sim_client, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_FLUSH);
    return finish_submit(result, sim_client,
                         client_flush(sim_client->client, deadline_ms, result,
                                      sim_client_now(sim_client), &result->call));
}

int submit_map_push(struct call_result *result, struct sim_client *sim_client, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_MAP_PUSH);
    return finish_submit(result, sim_client,
                         client_map_push(sim_client->client, deadline_ms, result,
                                         sim_client_now(sim_client), &result->call));
}

int submit_map_refresh(struct call_result *result, struct sim_client *sim_client,
                       uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_MAP_REFRESH);
    return finish_submit(result, sim_client,
                         client_map_refresh(sim_client->client, deadline_ms, result,
                                            sim_client_now(sim_client), &result->call));
}

int submit_locate(struct call_result *result, struct sim_client *sim_client, const char *addresses)
{
    call_result_reset(result, sim_client, CLIENT_LOCATE);
    return finish_submit(result, sim_client,
                         client_locate(sim_client->client, addresses, 0, result,
                                       sim_client_now(sim_client), &result->call));
}

int submit_readmit(struct call_result *result, struct sim_client *sim_client, const char *node,
                   uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_READMIT);
    return finish_submit(result, sim_client,
                         client_readmit(sim_client->client, node, deadline_ms, result,
                                        sim_client_now(sim_client), &result->call));
}

int submit_node_change(struct call_result *result, struct sim_client *sim_client,
                       const struct kho_node_change *change, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_MEMBER);
    return finish_submit(result, sim_client,
                         client_change_membership(sim_client->client, change, deadline_ms, result,
                                                  sim_client_now(sim_client), &result->call));
}

int submit_set_authority(struct call_result *result, struct sim_client *sim_client,
                         const char *authority, uint32_t deadline_ms)
{
    const struct kho_set_authority wanted = {.node = authority};
    call_result_reset(result, sim_client, CLIENT_SET_AUTHORITY);
    return finish_submit(result, sim_client,
                         client_set_authority(sim_client->client, &wanted, deadline_ms, result,
                                              sim_client_now(sim_client), &result->call));
}

int submit_security_change(struct call_result *result, struct sim_client *sim_client,
                           const struct kho_security_change *change, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_SECURITY_CHANGE);
    return finish_submit(result, sim_client,
                         client_security_change(sim_client->client, change, deadline_ms, result,
                                                sim_client_now(sim_client), &result->call));
}

int submit_erase(struct call_result *result, struct sim_client *sim_client,
                 const struct kho_erasure *erasure, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_ERASE);
    return finish_submit(result, sim_client,
                         client_erase(sim_client->client, erasure, deadline_ms, result,
                                      sim_client_now(sim_client), &result->call));
}

int submit_receipt_advance(struct call_result *result, struct sim_client *sim_client,
                           const struct kho_receipt *receipt, unsigned flags, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_ERASE);
    return finish_submit(result, sim_client,
                         client_receipt_advance(sim_client->client, receipt->bytes, receipt->len,
                                                flags, deadline_ms, result,
                                                sim_client_now(sim_client), &result->call));
}

int submit_rebalance_status(struct call_result *result, struct sim_client *sim_client,
                            uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_REBALANCE_STATUS);
    return finish_submit(result, sim_client,
                         client_rebalance_status(sim_client->client, deadline_ms, result,
                                                 sim_client_now(sim_client), &result->call));
}

int submit_lease(struct call_result *result, struct sim_client *sim_client, const char *name,
                 uint32_t ttl_ms, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_LEASE);
    return finish_submit(result, sim_client,
                         client_lease(sim_client->client, name, ttl_ms, deadline_ms, result,
                                      sim_client_now(sim_client), &result->call));
}

int submit_collection_create(struct call_result *result, struct sim_client *sim_client,
                             const char *name, uint32_t deadline_ms)
{
    const struct kho_collection_info settings = {.name = name, .separator = -1};
    return submit_collection_create_with(result, sim_client, &settings, deadline_ms);
}

int submit_collection_create_with(struct call_result *result, struct sim_client *sim_client,
                                  const struct kho_collection_info *settings, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_CREATE);
    return finish_submit(result, sim_client,
                         client_collection_create_with(sim_client->client, settings, deadline_ms,
                                                       result, sim_client_now(sim_client),
                                                       &result->call));
}

int submit_collection_set(struct call_result *result, struct sim_client *sim_client,
                          const struct kho_collection_info *settings, unsigned which,
                          uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_SET);
    return finish_submit(result, sim_client,
                         client_collection_set(sim_client->client, settings, which, deadline_ms,
                                               result, sim_client_now(sim_client), &result->call));
}

int submit_collection_drop(struct call_result *result, struct sim_client *sim_client,
                           const char *name, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_DROP);
    return finish_submit(result, sim_client,
                         client_collection_drop(sim_client->client, name, deadline_ms, result,
                                                sim_client_now(sim_client), &result->call));
}

int submit_collection_delete(struct call_result *result, struct sim_client *sim_client,
                             const char *name, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_DROP);
    return finish_submit(result, sim_client,
                         client_collection_delete(sim_client->client, name, deadline_ms, result,
                                                  sim_client_now(sim_client), &result->call));
}

int submit_collection_rename(struct call_result *result, struct sim_client *sim_client,
                             const char *name, const char *to, bool take_over, uint32_t deadline_ms)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_RENAME);
    return finish_submit(result, sim_client,
                         client_collection_rename(sim_client->client, name, to, take_over,
                                                  deadline_ms, result, sim_client_now(sim_client),
                                                  &result->call));
}

int submit_names_adopt(struct call_result *result, struct sim_client *sim_client,
                       const struct name_row *rows, size_t count)
{
    call_result_reset(result, sim_client, CLIENT_COLLECTION_SET);
    return finish_submit(result, sim_client,
                         client_names_adopt(sim_client->client, rows, count, 0, result,
                                            sim_client_now(sim_client), &result->call));
}

bool call_result_wait(struct call_result *result, struct sim_client *sim_client, uint64_t ns)
{
    return sim_run(sim_client->cluster->sim, sim_client->cluster->sim->now_ns + ns, &result->done);
}
