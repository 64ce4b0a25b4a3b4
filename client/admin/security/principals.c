/* principals.c: implements CLIENT_PRINCIPALS, which lists the signer of the map and the principals
 * that the nodes know.
 *
 * The call sends PRINCIPALS to every shard of every node, and sums the entries with the same role
 * and name. The result is sorted by role and name, after the signer. A new map restarts the call.
 *
 * A shard that does not respond is skipped, and so is an invalid
 * entry. The call fails if a node denies the request, or if memory runs out. */
#include "client/admin/security/principals.h"

#include "client/lib/control/admin_call.h"

#include <internal/proto/map_signature.h>

/* The limit on result entries, so that a faulty node cannot exhaust the client's memory. */
enum { PRINCIPALS_MAX = 1 << 16 };

struct principals {
    struct admin_call base;
    uint64_t epoch; /* epoch of the map whose nodes are queried */
    struct request *queries;
    uint32_t query_count, waiting;
    struct kho_principal *entries;
    size_t count, capacity;
    int error;
};

static struct principals *principals_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct principals, base);
}

/* --- The result ------------------------------------------------------------------------------- */

static int entry_compare(const struct kho_principal *a, const struct kho_principal *b)
{
    if (a->is_signer != b->is_signer)
        return b->is_signer - a->is_signer;
    return a->role != b->role ? (int)a->role - (int)b->role : strcmp(a->name, b->name);
}

/* Returns the index that `entry` has, or would have, in the sorted array `call->entries`. */
static size_t entry_position(const struct principals *call, const struct kho_principal *entry)
{
    size_t low = 0, high = call->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (entry_compare(&call->entries[middle], entry) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Adds `entry` to `sum`. Keeps the certificate validity of the one that has connections. If both or
 * neither have any, it keeps the validity that ends first. */
static void entry_merge(struct kho_principal *sum, const struct kho_principal *entry)
{
    bool connected = entry->connections > 0;
    if (connected != (sum->connections > 0) ? connected : entry->not_after_s < sum->not_after_s) {
        sum->not_before_s = entry->not_before_s;
        sum->not_after_s = entry->not_after_s;
    }
    if (connected && (sum->connections == 0 || entry->release < sum->release))
        sum->release = entry->release;
    sum->connections += entry->connections;
    sum->fills_audit_log |= entry->fills_audit_log;
    sum->denials += entry->denials;
    sum->throttled_ms += entry->throttled_ms;

    for (size_t i = 0; i < KHO_RESOURCES; i++) {
        uint32_t shards = sum->overloads[i].shards + entry->overloads[i].shards;
        if (entry->overloads[i].seconds > sum->overloads[i].seconds)
            sum->overloads[i] = entry->overloads[i];
        sum->overloads[i].shards = shards;
    }
}

static bool entries_grow(struct client *client, struct principals *call)
{
    size_t capacity = kho_max(16, 2 * call->capacity);
    struct kho_principal *entries = client_grow(
        client, call->entries, call->count * sizeof *entries, capacity * sizeof *entries);
    if (entries == NULL)
        return false;
    call->entries = entries;
    call->capacity = capacity;
    return true;
}

static void entry_add(struct client *client, struct principals *call,
                      const struct kho_principal *entry)
{
    size_t at = entry_position(call, entry);
    if (at < call->count && entry_compare(&call->entries[at], entry) == 0) {
        entry_merge(&call->entries[at], entry);
        return;
    }
    if (call->count == PRINCIPALS_MAX)
        return;
    if (call->count == call->capacity && !entries_grow(client, call)) {
        call->error = -ENOMEM;
        return;
    }
    memmove(&call->entries[at + 1], &call->entries[at], (call->count++ - at) * sizeof *entry);
    call->entries[at] = *entry;
}

/* Adds the map's signer to the result, if the client has a certificate and can verify it. */
static void signer_add(struct client *client, struct principals *call)
{
    struct principal signer;
    if (client->crypto == NULL || !map_is_signed(&client->map))
        return;
    int status = map_signer(client->crypto, &client->map, client->map.changed_ms / 1000, &signer);
    if (status == -ENOMEM)
        call->error = status;
    if (status != 0)
        return;
    struct kho_principal entry = {.role = (enum kho_role)signer.role,
                                  .is_signer = 1,
                                  .not_before_s = signer.not_before_s,
                                  .not_after_s = signer.not_after_s};
    memcpy(entry.name, signer.name, sizeof entry.name);
    entry_add(client, call, &entry);
}

/* --- Requests --------------------------------------------------------------------------------- */

static void overload_add(struct client *client, const struct request *query,
                         const struct wire_overload *received)
{
    struct principals *call = query->owner;
    if (client->map.epoch != call->epoch)
        return; /* the node's index may have changed, and the call will restart */

    struct kho_principal entry = {.role = (enum kho_role)received->role};
    struct kho_overload *overload = &entry.overloads[received->resource];
    *overload = (struct kho_overload){.shards = 1, .seconds = received->seconds};
    memcpy(entry.name, received->name, sizeof entry.name);
    memcpy(overload->node, client->endpoints[query->user_data]->name, sizeof overload->node);
    entry_add(client, call, &entry);
}

static void query_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    (void)header, (void)now;
    for (size_t at = 0; len - at >= WIRE_PRINCIPAL_ENTRY; at += WIRE_PRINCIPAL_ENTRY) {
        struct wire_overload overload;
        if (wire_overload_decode(body + at, &overload))
            overload_add(client, request, &overload);

        struct wire_principal received;
        if (!wire_principal_decode(body + at, &received))
            continue;

        struct kho_principal entry = {.role = (enum kho_role)received.role,
                                      .not_before_s = received.not_before_s,
                                      .not_after_s = received.not_after_s,
                                      .connections = received.connections,
                                      .release = received.release,
                                      .denials = received.denials,
                                      .fills_audit_log = received.fills_audit_log,
                                      .throttled_ms = received.throttled_ms};
        memcpy(entry.name, received.name, sizeof entry.name);
        entry_add(client, request->owner, &entry);
    }
}

static void query_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct principals *call = request->owner;
    if (client->map.epoch != call->epoch)
        return; /* principals_map_changed() will restart the call */
    call->waiting--;
    if (status == KHO_EDENIED)
        call->error = status;
    if (call->waiting == 0 || call->error != 0)
        admin_call_end(client, &call->base, call->error, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void principals_stop(struct client *client, struct admin_call *base)
{
    struct principals *call = principals_of(base);
    for (uint32_t i = 0; i < call->query_count; i++)
        request_drop(client, &call->queries[i]);
    client_release(client, call->queries);
    call->queries = NULL;
    call->query_count = call->waiting = 0;
}

static void principals_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct principals *call = principals_of(base);
    uint32_t shards = 0;
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        shards += client->endpoints[i]->shards;

    /* A new map restarts the call, so the entries of an earlier attempt are discarded. */
    call->epoch = client->map.epoch;
    call->count = 0;
    call->queries = client_allocate_zeroed(client, shards * sizeof *call->queries);
    call->error = call->queries == NULL ? -ENOMEM : 0;
    signer_add(client, call);

    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        for (uint32_t shard = 0; shard < client->endpoints[i]->shards && call->error == 0;
             shard++) {
            struct request *query = &call->queries[call->query_count++];
            *query = (struct request){.type = WIRE_PRINCIPALS,
                                      .deadline_ns = base->call.deadline_ns,
                                      .frame = query_frame,
                                      .end = query_ended,
                                      .owner = call,
                                      .user_data = i};
            call->error = request_send(client, query, i, shard, now);
            call->waiting += call->error == 0;
        }
    }

    if (call->error != 0)
        admin_call_end(client, base, call->error, now);
}

static void principals_finish(struct client *client, struct admin_call *base, int status,
                              struct kho_now now)
{
    struct principals *call = principals_of(base);
    (void)client, (void)now;
    base->call.done.principals.entries = call->entries;
    base->call.done.principals.count = status == 0 ? call->count : 0;
}

/* Returns the status at the deadline. It is not an error if some shards have not responded. */
static int principals_timeout_status(struct admin_call *base, int status)
{
    return base->waiting ? status : principals_of(base)->error;
}

static void principals_map_changed(struct client *client, struct admin_call *base,
                                   struct kho_now now)
{
    principals_stop(client, base);
    admin_call_retry(client, base, now.mono_ns);
}

static void principals_free_result(struct client *client, struct admin_call *base)
{
    principals_stop(client, base);
    client_release(client, principals_of(base)->entries);
}

static const struct admin_kind principals_kind = {
    .start = principals_start,
    .stop = principals_stop,
    .finish = principals_finish,
    .timeout_status = principals_timeout_status,
    .map_changed = principals_map_changed,
    .free_result = principals_free_result,
};

int client_principals(struct client *client, uint32_t deadline_ms, void *context,
                      struct kho_now now, kho_call_id *ret_call)
{
    struct principals *call = client_allocate_zeroed(client, sizeof *call);
    if (call == NULL)
        return -ENOMEM;
    return admin_call_submit(client, &call->base, &principals_kind, CLIENT_PRINCIPALS, deadline_ms,
                             context, now, ret_call);
}
