/* async.c: implements kho.h on libuv. client/lib/io/net.c drives the client core (client.h) on the
 * caller's loop.
 *
 * A public function stores the callback and submits a call to the core, which starts on it in the
 * loop's next step. The step in which the call ends runs the callback and releases it.
 *
 * A call fails immediately if its arguments are invalid, the limit on bytes in flight is reached,
 * memory is exhausted, or the client is closing. Calls on a client inherited through fork() return
 * KHO_EFORKED or KHO_ECLOSED, because two processes that shared connections and a writer id would
 * corrupt each other's writes. */
#include "client/lib/api/async.h"

#include <errno.h>

#include <internal/api/index_list.h>
#include <internal/api/key_scan.h>
#include <internal/api/label.h>
#include <internal/api/lane_list.h>
#include <internal/api/seeds.h>

#include "client/lib/api/options.h"
#include "client/lib/io/etcd_http.h"
#include "client/lib/io/tls_filter.h"
#include "client/lib/rpc/routing.h"

enum { CALLBACKS_KEPT = 1024 };

/* --- The pool of callbacks -------------------------------------------------------------------- */

static struct callback *callback_acquire(struct kho *client)
{
    struct callback *cb = client->free_callbacks;
    if (cb == NULL)
        return os_allocate(&client->heap, sizeof *cb);
    client->free_callbacks = cb->next;
    client->free_callback_count--;
    return cb;
}

static void callback_release(struct kho *client, struct callback *cb)
{
    if (client->free_callback_count == CALLBACKS_KEPT) {
        os_release(&client->heap, cb);
        return;
    }
    cb->next = client->free_callbacks;
    client->free_callbacks = cb;
    client->free_callback_count++;
}

static void callbacks_free(struct kho *client)
{
    while (client->free_callbacks != NULL) {
        struct callback *cb = client->free_callbacks;
        client->free_callbacks = cb->next;
        os_release(&client->heap, cb);
    }
}

/* --- The core's interface to net.c ------------------------------------------------------------ */

static void core_completed(void *owner, struct client_op *op, struct kho_now now)
{
    client_completed(((struct kho *)owner)->core, op, now);
}

static void core_received(void *owner, int32_t conn, const uint8_t *bytes, size_t len,
                          struct kho_now now)
{
    client_received(((struct kho *)owner)->core, conn, bytes, len, now);
}

static void core_disconnected(void *owner, int32_t conn, int error, struct kho_now now)
{
    client_disconnected(((struct kho *)owner)->core, conn, error, now);
}

static void core_tick(void *owner, struct kho_now now)
{
    client_tick(((struct kho *)owner)->core, now);
}

static void core_step_end(void *owner, struct kho_now now)
{
    client_step_end(((struct kho *)owner)->core, now);
}

static uint64_t core_deadline(void *owner)
{
    return client_deadline(((struct kho *)owner)->core);
}

static struct client_op *core_next_op(void *owner)
{
    return client_next_op(((struct kho *)owner)->core);
}

/* --- The core's interface to etcd_http.c ------------------------------------------------------ */

static void on_etcd_report(void *owner, struct etcd_op *op, const struct etcd_op_report *report)
{
    struct kho *client = owner;
    client_etcd_reported(client->core, op, report, os_now());
    net_request_step(&client->net);
}

static void etcd_submit_ops(struct kho *client)
{
    struct etcd_op *op;
    while ((op = client_next_etcd_op(client->core)) != NULL)
        etcd_start(client->etcd, op);
}

/* --- Certificates ----------------------------------------------------------------------------- */

static void on_certs_reloaded(void *owner, const struct crypto *crypto, int error,
                              const char *problem)
{
    struct kho *client = owner;
    struct kho_event *event = &client->certs_event;
    if (crypto == NULL) {
        *event = (struct kho_event){
            .level = KHO_EVENT_ERROR, .error = error, .code = "certificate_rejected"};
        snprintf(event->message, sizeof event->message, "the old certificate stays in use: %s",
                 problem);
    } else {
        client_set_crypto(client->core, crypto);
        *event = (struct kho_event){.level = KHO_EVENT_INFO, .code = "certificate_reloaded"};
        snprintf(event->message, sizeof event->message,
                 "the client has reloaded the certificate of %s '%s'",
                 kho_role_name(crypto->self.role), crypto->self.name);
    }
    event->time_ms = os_now().wall_ms;
}

void kho_reload_certs(struct kho *client)
{
    if (async_usable(client) && client->tls != NULL)
        tls_filter_reload(client->tls, os_now());
}

const char *kho_denial(struct kho *client)
{
    return client->denial[0] != '\0' ? client->denial : NULL;
}

/* --- Delivery -------------------------------------------------------------------------------- */

void async_destroy(struct kho *client)
{
    struct kho_heap heap = client->heap;
    client_destroy(client->core);
    callbacks_free(client);
    cluster_info_fini(&client->cluster, &heap);
    tls_filter_destroy(client->tls);
    net_fini(&client->net);
    os_release(&heap, client);
}

static void on_part_closed(void *owner)
{
    struct kho *client = owner;
    KHO_ASSERT(client->closing > 0 && client->core == NULL);
    if (--client->closing > 0)
        return;
    if (client->closed.done != NULL)
        client->closed.done(client, 0, client->closed.arg);
    async_destroy(client);
}

static void deliver_records(struct kho *client, const struct client_done *d, struct callback cb)
{
    if (d->verb == CLIENT_LIST) {
        if (cb.list != NULL)
            cb.list(client, d->status, d->records.results, d->records.count, &d->records.next,
                    d->records.done, cb.arg);
    } else if (d->verb == CLIENT_FEED) {
        cb.feed(client, d->status, d->records.results, d->records.count,
                d->status == 0 ? &d->records.feed_cursor : NULL, d->records.done, cb.arg);
    } else if (d->verb == CLIENT_SCAN) {
        cb.scan(client, d->status, d->records.results, d->records.count, d->records.done, cb.arg);
    } else if (cb.records != NULL) {
        cb.records(client, d->records.results, d->records.count, cb.arg);
    }
}

static void deliver_admin(struct kho *client, const struct client_done *d, struct callback cb)
{
    /* The function pointers share a union, so this tests the callback of any verb. */
    if (cb.done == NULL)
        return;
    switch (d->verb) {
    case CLIENT_STATUS:
    case CLIENT_ROLLBACK_STATUS:
    case CLIENT_AUDIT_STATUS:
        cb.status(client, d->status, d->node_status.nodes, d->node_status.count, cb.arg);
        break;
    case CLIENT_HEALTH:
        cb.health(client, d->status, d->status == 0 ? &d->health : NULL, cb.arg);
        break;
    case CLIENT_VERIFY:
        cb.verify(client, d->status, d->verify.results, d->verify.count, cb.arg);
        break;
    case CLIENT_VERIFY_DEEP:
        cb.verify_deep(client, d->status, &d->verify_deep, d->last, cb.arg);
        break;
    case CLIENT_REPAIR:
        cb.repair(client, d->status, &d->repair, d->last, cb.arg);
        break;
    case CLIENT_MEMBER:
        cb.member(client, d->status, &d->member, cb.arg);
        break;
    case CLIENT_REBALANCE_STATUS:
        cb.rebalance(client, d->status, &d->rebalance, cb.arg);
        break;
    case CLIENT_PRINCIPALS:
        cb.principals(client, d->status, d->principals.entries, d->principals.count, cb.arg);
        break;
    case CLIENT_AUDIT:
        cb.audit(client, d->status, &d->audit, cb.arg);
        break;
    case CLIENT_ERASE:
        cb.receipt(client, d->status, d->receipt, cb.arg);
        break;
    case CLIENT_LEASE:
        cb.lease(client, d->status, &d->lease, cb.arg);
        break;
    case CLIENT_CLUSTER_INIT:
        cb.init(d, cb.arg);
        break;
    default:
        cb.done(client, d->status, cb.arg);
        break;
    }
}

static void deliver_one(struct kho *client, const struct client_done *d)
{
    struct callback cb;

    /* on_part_closed() runs that callback, once the drivers have closed too. */
    if (d->verb == CLIENT_CLOSED)
        return;

    if (d->verb == CLIENT_CAPACITY) {
        /* The notification is sent once. It is cleared first, so its callback can renew it. */
        cb = client->capacity;
        client->capacity = (struct callback){0};
    } else {
        cb = *(struct callback *)d->context;

        /* A call that reports progress needs its callback again until the last result. */
        if (d->last)
            callback_release(client, d->context);
    }

    /* The text is prepared first, because the callback may ask for it with kho_denial(). */
    if (d->status == KHO_EDENIED && d->refusal == NULL)
        client_denial(client->core, d, client->denial);
    else if (d->status == KHO_EDENIED || d->status == KHO_EHELD || d->status == KHO_ELOCKED ||
             (d->status == KHO_ENOTFOUND && d->refusal != NULL))
        snprintf(client->denial, sizeof client->denial, "%s",
                 d->refusal != NULL ? d->refusal : kho_strerror(d->status));

    /* This range of verbs has all calls that return records, including listings and feeds. */
    if (d->verb >= CLIENT_PUT && d->verb <= CLIENT_SCAN)
        deliver_records(client, d, cb);
    else
        deliver_admin(client, d, cb);
}

static void deliver_events(struct kho *client)
{
    struct kho_event event;
    if (client->certs_event.level != 0) {
        event = client->certs_event;
        client->certs_event.level = 0;
        if (client->on_event != NULL)
            client->on_event(client, &event, client->on_event_arg);
    }
    while (client_next_event(client->core, &event))
        if (client->on_event != NULL)
            client->on_event(client, &event, client->on_event_arg);
}

static void core_deliver(void *owner)
{
    struct kho *client = owner;
    struct client_done d;
    bool closed = false;

    /* net.c drives only the connections to nodes, so the step's requests to etcd are started
     * here. */
    etcd_submit_ops(client);
    deliver_events(client);

    while (!closed && client_next_done(client->core, &d)) {
        closed = d.verb == CLIENT_CLOSED;
        deliver_one(client, &d);
    }

    /* A completion queue uses this hook to publish all results of the step at once. */
    if (client->delivered.done != NULL)
        client->delivered.done(client, 0, client->delivered.arg);

    /* The network driver and etcd close asynchronously, and `closing` counts their outstanding
     * callbacks. */
    if (closed) {
        client_destroy(client->core);
        client->core = NULL;
        client->closing = client->etcd != NULL ? 2 : 1;
        net_close(&client->net, on_part_closed);
        if (client->etcd != NULL)
            etcd_close(client->etcd, on_part_closed);
    }
}

static const struct net_core kho_core = {.completed = core_completed,
                                         .received = core_received,
                                         .disconnected = core_disconnected,
                                         .tick = core_tick,
                                         .step_end = core_step_end,
                                         .deadline = core_deadline,
                                         .next_op = core_next_op,
                                         .deliver = core_deliver};

/* --- Opening and closing --------------------------------------------------------------------- */

bool async_usable(const struct kho *client)
{
    return client->core != NULL && client->forks == os_forks();
}

struct submission submission_begin(struct kho *client, bool valid, struct callback cb)
{
    if (!async_usable(client))
        return (struct submission){.error =
                                       client->forks != os_forks() ? KHO_EFORKED : KHO_ECLOSED};
    if (!valid)
        return (struct submission){.error = -EINVAL};
    struct callback *stored = callback_acquire(client);
    if (stored == NULL)
        return (struct submission){.error = -ENOMEM};
    *stored = cb;
    return (struct submission){.callback = stored};
}

int submission_end(struct kho *client, const struct submission *s, kho_call_id *ret_call)
{
    if (s->error < 0) {
        if (s->callback != NULL)
            callback_release(client, s->callback);
        return s->error;
    }
    net_request_step(&client->net);
    if (ret_call != NULL)
        *ret_call = s->call;
    return 0;
}

/* The etcd_close() callback for a failed kho_open(). It has nothing to do: no etcd request has
 * started yet, so etcd_close() finishes before it returns. */
static void on_unopened_closed(void *owner)
{
    (void)owner;
}

int async_create(struct uv_loop_s *loop, const struct client_options *options,
                 struct kho **ret_client)
{
    struct kho *client = os_allocate_zeroed(&options->heap, sizeof *client);
    if (client == NULL)
        return -ENOMEM;
    client->heap = options->heap;
    client->forks = os_forks();

    /* Forks are counted, so that async_usable() can refuse a client that a child has inherited. */
    int error = os_forks_watch();
    if (error == 0)
        error = net_init(&client->net, loop, &options->heap, &kho_core, client);
    if (error == 0 && options->certs != NULL)
        error = tls_filter_create(&client->net, options->certs, on_certs_reloaded, &client->tls);
    if (error == 0 && options->etcd != NULL)
        error = etcd_create(loop, options, on_etcd_report, client, &client->etcd);
    if (error != 0) {
        async_destroy(client);
        return error;
    }
    *ret_client = client;
    return 0;
}

int async_connect(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg,
                  kho_call_id *ret_call)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_opened(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int async_open(struct uv_loop_s *loop, const struct client_options *options, kho_done_cb opened,
               void *arg, struct kho **ret_client)
{
    struct kho *client;
    int error = async_create(loop, options, &client);
    if (error != 0)
        return error;

    /* The core makes no system calls, so it gets its source of randomness from here. */
    struct client_options core_options = *options;
    core_options.entropy = os_entropy;
    error = client_create(&core_options, os_seed(), os_now(), &client->core);
    if (error == 0 && client->tls != NULL)
        client_set_encryptor(client->core, tls_filter_encryptor(client->tls));
    if (error == 0 && opened != NULL)
        error = async_connect(client, 0, opened, arg, NULL);
    if (error != 0) {
        if (client->etcd != NULL)
            etcd_close(client->etcd, on_unopened_closed);
        async_destroy(client);
        return error;
    }

    /* The network starts only now that nothing can fail, because closing it is asynchronous. The
     * first step lets the core connect to the seeds. */
    net_request_step(&client->net);
    net_start(&client->net);
    *ret_client = client;
    return 0;
}

int kho_open(struct uv_loop_s *loop, const struct kho_options *options, kho_done_cb opened,
             void *arg, struct kho **ret_client)
{
    struct client_options resolved;
    int error = loop == NULL || ret_client == NULL ? -EINVAL : options_resolve(options, &resolved);
    return error != 0 ? error : async_open(loop, &resolved, opened, arg, ret_client);
}

void kho_stagger_seeds(struct kho *client)
{
    routing_stagger_seeds(client->core, os_now());
}

void kho_close(struct kho *client, kho_done_cb closed, void *arg)
{
    if (client == NULL || !async_usable(client))
        return;
    client->closed = (struct callback){.done = closed, .arg = arg};
    client_close(client->core, NULL, os_now());
    net_request_step(&client->net);
}

void kho_cancel(struct kho *client, kho_call_id call)
{
    if (!async_usable(client))
        return;
    client_cancel(client->core, call, os_now());
    net_request_step(&client->net);
}

int kho_set_actor(struct kho *client, const char *actor)
{
    return async_usable(client) ? client_set_actor(client->core, actor) : KHO_ECLOSED;
}

void kho_set_call_counter(struct kho *client, uint32_t counter)
{
    if (async_usable(client))
        client_set_call_counter(client->core, counter);
}

/* --- Records --------------------------------------------------------------------------------- */

int async_records(struct kho *client, enum client_verb verb, const char *collection,
                  const struct kho_item *items, size_t count, uint32_t deadline_ms,
                  kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    bool valid = collection != NULL && items != NULL && count >= 1 && count <= KHO_BATCH_MAX;
    struct submission s =
        submission_begin(client, valid, (struct callback){.records = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_records(client->core, verb, collection, items, count, deadline_ms,
                                 s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_put(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
            uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    return async_records(client, CLIENT_PUT, collection, items, count, deadline_ms, cb, arg,
                         ret_call);
}

int kho_del(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
            uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    return async_records(client, CLIENT_DEL, collection, items, count, deadline_ms, cb, arg,
                         ret_call);
}

int kho_append(struct kho *client, const char *collection, const struct kho_item *items,
               size_t count, uint32_t deadline_ms, kho_records_cb cb, void *arg,
               kho_call_id *ret_call)
{
    return async_records(client, CLIENT_APPEND, collection, items, count, deadline_ms, cb, arg,
                         ret_call);
}

int kho_get(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
            uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    return async_records(client, CLIENT_GET, collection, items, count, deadline_ms, cb, arg,
                         ret_call);
}

int kho_stat(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
             uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    return async_records(client, CLIENT_STAT, collection, items, count, deadline_ms, cb, arg,
                         ret_call);
}

uint64_t kho_inflight_bytes(const struct kho *client)
{
    return async_usable(client) ? client_inflight_bytes(client->core) : 0;
}

void kho_on_capacity(struct kho *client, kho_done_cb cb, void *arg)
{
    if (!async_usable(client))
        return;
    client->capacity = (struct callback){.done = cb, .arg = arg};
    client_on_capacity(client->core, NULL);
    net_request_step(&client->net);
}

int kho_flush(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    struct submission s = submission_begin(client, true, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_flush(client->core, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, NULL);
}

int kho_list(struct kho *client, const char *collection, const struct kho_cursor *from,
             size_t limit, unsigned flags, uint32_t deadline_ms, kho_list_cb cb, void *arg,
             kho_call_id *ret_call)
{
    static const struct kho_cursor start = {{0}};
    bool valid =
        collection != NULL && limit >= 1 && limit <= KHO_BATCH_MAX &&
        (flags <= KHO_LIST_WITH_VALUES || flags == LIST_OWN_LANE || flags == LIST_INDEX_ONLY);
    struct submission s =
        submission_begin(client, valid, (struct callback){.list = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_list(client->core, collection, from != NULL ? from : &start, limit, flags,
                              deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_list_group(struct kho *client, const char *collection, const void *key, size_t key_len,
                   const struct kho_range *range, const struct kho_cursor *from, size_t limit,
                   unsigned flags, uint32_t deadline_ms, kho_list_cb cb, void *arg,
                   kho_call_id *ret_call)
{
    const struct list_query query = {.collection = collection,
                                     .key = key,
                                     .key_len = key_len,
                                     .range = range,
                                     .from = from,
                                     .limit = limit,
                                     .flags = flags};
    struct submission s =
        submission_begin(client, collection != NULL, (struct callback){.list = cb, .arg = arg});
    if (s.error == 0)
        s.error =
            client_list_group(client->core, &query, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

int kho_scan_open(struct kho *client, const char *collection, size_t memory_max,
                  struct kho_scan **ret_scan)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    if (collection == NULL || ret_scan == NULL)
        return -EINVAL;
    return client_scan_open(client->core, collection, memory_max, ret_scan);
}

int kho_key_scan_open(struct kho *client, const char *collection, size_t memory_max,
                      struct kho_scan **ret_scan)
{
    int status = kho_scan_open(client, collection, memory_max, ret_scan);
    if (status == 0)
        scan_omit_values(*ret_scan);
    return status;
}

int kho_scan_next(struct kho *client, struct kho_scan *scan, uint32_t deadline_ms, kho_scan_cb cb,
                  void *arg, kho_call_id *ret_call)
{
    bool valid = scan != NULL && cb != NULL;
    struct submission s =
        submission_begin(client, valid, (struct callback){.scan = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_scan_next(client->core, scan, deadline_ms, s.callback, os_now(), &s.call);
    return submission_end(client, &s, ret_call);
}

void kho_scan_close(struct kho *client, struct kho_scan *scan)
{
    if (scan == NULL || !async_usable(client))
        return;
    client_scan_close(client->core, scan, os_now());
    net_request_step(&client->net);
}

/* --- The cluster ----------------------------------------------------------------------------- */

int kho_cluster(struct kho *client, struct kho_cluster_info *ret_info)
{
    if (!async_usable(client))
        return KHO_ECLOSED;
    const struct map *map = client_map(client->core);
    if (map == NULL)
        return KHO_ENOMAP;

    int error = cluster_info_update(&client->cluster, map, &client->heap);
    if (error != 0)
        return error;

    *ret_info = (struct kho_cluster_info){.epoch = map->epoch,
                                          .map_hash = map->hash,
                                          .partitions = map->partitions,
                                          .replicas = map->replicas,
                                          .authority = client->cluster.authority,
                                          .node_count = map->node_count,
                                          .collection_count = client->cluster.collection_count,
                                          .collections = client->cluster.collections,
                                          .in_etcd = map_in_etcd(map)};
    memcpy(ret_info->cluster, map->cluster.bytes, sizeof ret_info->cluster);
    return 0;
}

int kho_etcd_check(struct kho *client, kho_done_cb cb, void *arg)
{
    if (!async_usable(client) || cb == NULL)
        return -EINVAL;
    return client->etcd != NULL ? etcd_check(client->etcd, cb, arg) : KHO_EETCD;
}

const char *kho_mismatch(const struct kho *client)
{
    bool has_text =
        client != NULL && client->core != NULL && client->core->mismatch.text[0] != '\0';
    return has_text ? client->core->mismatch.text : NULL;
}

size_t kho_peer_errors(struct kho *client, struct kho_peer_error *ret_errors, size_t capacity)
{
    if (!async_usable(client))
        return 0;
    size_t count = client_peer_errors(client->core, ret_errors, capacity, os_now());
    return client->etcd != NULL ? etcd_peer_errors(client->etcd, ret_errors, capacity, count)
                                : count;
}

int kho_collection_create(struct kho *client, const struct kho_collection_info *settings,
                          uint32_t deadline_ms, kho_done_cb cb, void *arg)
{
    bool valid = settings != NULL && settings->name != NULL;
    struct submission s =
        submission_begin(client, valid, (struct callback){.done = cb, .arg = arg});
    if (s.error == 0)
        s.error = client_collection_create_with(client->core, settings, deadline_ms, s.callback,
                                                os_now(), &s.call);
    return submission_end(client, &s, NULL);
}
