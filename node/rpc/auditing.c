/* auditing.c: owns the table of what is audited, and divides the audit log's space (auditing.h).
 *
 * An audited request waits while the log is slow, so that a crash loses at most AUDIT_WINDOW_MS of
 * entries. A frame of keys waits even if its collections turn out to be unaudited.
 *
 * A request is refused with KHO_EAUDIT while the log is failing or short of space. The last eighth
 * of the space is for admins and auditors. As the rest fills up, the principals that have used the
 * most are refused first, so that one of them cannot lock out the others. Maps are never refused,
 * because a new map may be the remedy. */
#include "node/rpc/auditing.h"

#include <internal/proto/map_grants.h>
#include <stdio.h>

/* A principal is refused once its use of the log exceeds this multiple of the remaining space. */
enum { SHARE_FACTOR = 8 };

/* Writers of objects and repairs count all the time, so a connection logs that once per hour. */
static const uint64_t COUNT_INTERVAL_NS = UINT64_C(3600) * 1000 * 1000 * 1000;

/* AS_EVENT is 0, so a request type that is missing from the table is logged as an event. */
enum treatment { AS_EVENT = 0, EXEMPT, BY_KEY, BY_RANGE, AS_COUNT };

static const struct request_type {
    enum treatment treatment;
    const char *name; /* the name of an AS_EVENT request, or what an AS_COUNT one counts */
} TYPES[WIRE_TYPE_END] = {
    [WIRE_PROBE] = {BY_KEY, NULL},
    [WIRE_PREPARE] = {BY_KEY, NULL},
    [WIRE_READ] = {BY_KEY, NULL},
    [WIRE_WRITE] = {BY_KEY, NULL},
    [WIRE_WRITE_BLOCKS] = {BY_KEY, NULL},
    [WIRE_WRITE_LARGE] = {BY_KEY, NULL},
    [WIRE_DATA] = {BY_KEY, NULL},
    [WIRE_ERASE] = {BY_KEY, NULL},

    [WIRE_LIST] = {BY_RANGE, NULL},
    [WIRE_CHANGES] = {BY_RANGE, NULL},
    [WIRE_STREAM] = {BY_RANGE, NULL},

    [WIRE_FENCE] = {AS_EVENT, "FENCE"},
    [WIRE_MARKER_CLEAR] = {AS_EVENT, "MARKER_CLEAR"},
    [WIRE_DISCARD] = {AS_EVENT, "DISCARD"},
    [WIRE_PURGE] = {AS_EVENT, "PURGE"},

    [WIRE_DIGEST] = {AS_COUNT, "records"},
    [WIRE_TOMBSTONES] = {AS_COUNT, "deleted keys"},

    /* These neither return nor change a record. A map is logged when it takes effect. */
    [WIRE_MAP] = {EXEMPT, NULL},
    [WIRE_MAP_PUSH] = {EXEMPT, NULL},
    [WIRE_STATUS] = {EXEMPT, NULL},
    [WIRE_FLUSH] = {EXEMPT, NULL},
    [WIRE_CLOCK] = {EXEMPT, NULL},
    [WIRE_STAMP] = {EXEMPT, NULL},
    [WIRE_LEASE] = {EXEMPT, NULL},
    [WIRE_PRINCIPALS] = {EXEMPT, NULL},
    [WIRE_DAMAGE_MARKERS] = {EXEMPT, NULL},
    [WIRE_AUDIT] = {EXEMPT, NULL},
};

/* --- Admission -------------------------------------------------------------------------------- */

void auditing_apply_map(struct server *server)
{
    struct audit_log *log = server->auditing.log;
    struct accounts *accounts = &server->shared.accounts;
    const struct map *map = store_map(server->store);
    if (log == NULL || map == NULL || map->epoch == log->map.epoch ||
        map->security.level == KHO_SECURITY_OFF ||
        (log->phase == AUDIT_IDLE && store_phase(server->store) != STORE_READY))
        return;

    for (uint32_t i = 0; log->state.auditor_count == 0 && i < accounts->count; i++)
        accounts->table[i].audit_bytes = 0; /* log space is charged only if there is an auditor */
    audit_log_apply_map(log, map, server->shared.now);
}

/* Subtracts the freed bytes from the principals' log usage, in proportion to each one's usage. */
static void credit_freed(struct accounts *accounts, struct audit_log *log)
{
    double total = 0;
    for (uint32_t i = 0; i < accounts->count; i++)
        total += (double)accounts->table[i].audit_bytes;
    double kept = total > (double)log->freed_bytes ? 1 - (double)log->freed_bytes / total : 0;
    for (uint32_t i = 0; i < accounts->count; i++)
        accounts->table[i].audit_bytes = (uint64_t)((double)accounts->table[i].audit_bytes * kept);
    log->freed_bytes = 0;
}

static bool is_refused(const struct audit_log *log, const struct account *account)
{
    uint64_t space = audit_log_space(log, audit_log_limit(log)), reserve = audit_log_limit(log) / 8;
    uint8_t role = account->principal.role;
    if (audit_log_failing(log))
        return true;
    if (KHO_MUTATION(audit_fails_open))
        return false;

    /* An admin may use the reserved space, of the disk too. So may an auditor that has no entries
     * charged to it. */
    if (role == KHO_ROLE_ADMIN || (role == KHO_ROLE_AUDITOR && account->audit_bytes == 0) ||
        KHO_MUTATION(audit_no_reserve))
        return audit_log_space(log, log->options->audit_bytes_max) == 0;
    return space <= reserve ||
           (account->audit_bytes / SHARE_FACTOR > space - reserve && !KHO_MUTATION(audit_unfair));
}

/* Returns 0 if work that logs up to `keys` keys may run, -EAGAIN if it must wait, or KHO_EAUDIT.
 * The log is NULL only on a node without a certificate, which must not serve a signed map. */
static int admit(struct conn *conn, uint32_t keys)
{
    struct server *server = server_of(conn);
    struct audit_log *log = server->auditing.log;

    /* The open entry may be another client's, so the next key must begin a new one. */
    server->auditing.entry = 0;

    if (log != NULL && log->freed_bytes > 0)
        credit_freed(&server->shared.accounts, log);
    if (log == NULL || is_refused(log, conn->account))
        return KHO_EAUDIT;
    return audit_log_ready(log, keys, server->shared.now) ? 0 : -EAGAIN;
}

bool auditing_may_resume(const struct server *server, uint32_t entries)
{
    const struct audit_log *log = server->auditing.log;
    return audit_log_failing(log) || audit_log_ready(log, entries, server->shared.now);
}

static bool is_auditing(const struct server *server)
{
    const struct map *map = store_map(server->store);
    return map != NULL && map->security.level != KHO_SECURITY_OFF;
}

/* Returns false only for an existing, unaudited collection. KHO_ALL and 0 give true. */
static bool is_audited(const struct server *server, uint32_t collection)
{
    struct access_policy policy = {0};
    return access_policy_load(server, &policy, collection) != 0 || policy.audited;
}

static struct audit_client client_of(const struct principal *peer)
{
    struct audit_client client = {.role = peer->role};
    memcpy(client.name, peer->name, sizeof client.name);
    memcpy(client.fingerprint, peer->fingerprint, sizeof client.fingerprint);
    return client;
}

/* Logs an event, and charges it to the account. Returns false if the log has not taken it. */
static bool event_add(struct server *server, struct account *account, const struct principal *peer,
                      enum audit_action action, uint32_t collection, const char *text)
{
    struct audit_log *log = server->auditing.log;
    struct audit_client client = client_of(peer);
    uint32_t before = log->buffer.batch.len;
    bool added = audit_log_event(log, action, &client, collection, text, server->shared.now);
    account->audit_bytes += log->buffer.batch.len - before;
    return added;
}

/* Returns the connection's entry for this kind of count, or else the one that ends first. */
static struct conn_count *count_find(struct conn *conn, uint8_t type, uint32_t collection)
{
    struct conn_count *oldest = conn->counts;
    for (struct conn_count *one = conn->counts; one < conn->counts + CONN_COUNTS; one++) {
        if (one->type == type && one->collection == collection)
            return one;
        if (one->until_ns < oldest->until_ns)
            oldest = one;
    }
    *oldest = (struct conn_count){.collection = collection, .type = type};
    return oldest;
}

/* A drained node has nothing to count. Its removal asks for digests, and then for a collected log.
 */
static bool has_partitions(const struct server *server)
{
    const struct map *map = store_map(server->store);
    for (uint32_t partition = 0; partition < map->partitions; partition++)
        if (access_is_replica(server, partition, map->width))
            return true;
    return false;
}

/* Logs a request that counts records, if that is due. Returns like admit(). The status and the
 * repairs must work without the log, so only a service waits or is refused. */
static int count_log(struct conn *conn, uint8_t type, uint32_t collection)
{
    struct server *server = server_of(conn);
    struct conn_count *count = count_find(conn, type, collection);
    uint64_t now_ns = server->shared.now.mono_ns;
    if (now_ns < count->until_ns || !is_audited(server, collection) || !has_partitions(server))
        return 0;

    conn->wait_records = 1;
    int status = admit(conn, conn->wait_records);
    if (status != 0 && conn->peer.role != KHO_ROLE_SERVICE)
        return 0;
    server->auditing.refusals += status == KHO_EAUDIT;
    if (status != 0)
        return status;

    char text[80 + KHO_NAME_MAX];
    struct map_collection named;
    bool is_named = map_find_collection(store_map(server->store), collection, &named);
    snprintf(text, sizeof text, AUDIT_COUNT_PREFIX "the %s in the partitions of %s",
             TYPES[type].name, is_named ? named.name : "any collection");
    if (event_add(server, conn->account, &conn->peer, AUDIT_ACTION_ADMIN, 0, text))
        count->until_ns = now_ns + COUNT_INTERVAL_NS;
    return 0;
}

int auditing_frame_begin(struct conn *conn, const struct wire_header *header, const uint8_t *body,
                         uint32_t len)
{
    struct server *server = server_of(conn);
    enum treatment treatment = TYPES[header->type].treatment;
    if (!is_auditing(server))
        return 0;

    server->auditing.refusing = server->auditing.key_refused = false;

    /* A PROBE without keys accesses no record. */
    if (treatment == EXEMPT || (header->type == WIRE_PROBE && header->count == 0))
        return 0;
    if (treatment == AS_COUNT)
        return count_log(conn, header->type,
                         access_request_collection(server, header->type, body, len));
    if (treatment == BY_RANGE &&
        !is_audited(server, access_request_collection(server, header->type, body, len)))
        return 0;

    /* The log must have room for all that the frame can add, so that no entry can fail later
     * (R13.2). The extra one is for a request without entries, which may still log a key or a
     * range. */
    conn->wait_records = (uint32_t)kho_min(header->count + 1u, KHO_FRAME_ENTRIES_MAX);
    int status = admit(conn, conn->wait_records);

    /* A frame of keys may mix collections. It runs, and access_policy() refuses only the keys of
     * the audited ones. */
    if (status == KHO_EAUDIT && treatment == BY_KEY) {
        server->auditing.refusing = true;
        return 0;
    }

    server->auditing.refusals += status == KHO_EAUDIT;
    return status;
}

void auditing_frame_end(struct conn *conn, const struct wire_header *header)
{
    const struct request_type *type = &TYPES[header->type];
    char text[80];
    if (type->treatment != AS_EVENT || !is_auditing(server_of(conn)))
        return;
    snprintf(text, sizeof text, "sent the request %s (type %u) with %u entries",
             type->name != NULL ? type->name : "without a name", header->type, header->count);
    auditing_event(conn, AUDIT_ACTION_ADMIN, 0, text);
}

void auditing_stats(const struct server *server, uint64_t *stats)
{
    const struct audit_log *log = server->auditing.log;
    const struct accounts *accounts = &server->shared.accounts;
    if (log == NULL)
        return;
    audit_log_stats(log, stats);
    if (log->phase != AUDIT_RUNNING)
        return;

    stats[STAT_audit_refusals] = server->auditing.refusals;

    /* The log counts as full if a new principal or any known one is refused. If even one that had
     * used the whole log would pass, the accounts need not be checked. */
    bool scarce = is_refused(log, &(struct account){.audit_bytes = audit_log_limit(log)});
    bool full = is_refused(log, &(struct account){0});

    /* Until admit() has credited the freed bytes, the accounts overstate their use. */
    for (uint32_t i = 0; scarce && i < accounts->count && log->freed_bytes == 0; i++)
        full |= is_refused(log, &accounts->table[i]);
    stats[STAT_audit_full] = full;
}

/* --- Entries ---------------------------------------------------------------------------------- */

/* Adds the connection's CLIENT entry. A client states only the hash of its purpose, so the text
 * comes from one of its grants in the current map. */
static uint16_t client_add(struct conn *conn)
{
    struct server *server = server_of(conn);
    struct audit_client client = client_of(&conn->peer);
    client.purpose_id = conn->purpose;

    struct kho_grant grant;
    if (conn->purpose != 0 &&
        map_find_purpose(store_map(server->store), client.name, conn->purpose, &grant))
        memcpy(client.purpose, grant.purpose, sizeof client.purpose);

    conn->account->audit_bytes += AUDIT_ENTRY_HEADER + AUDIT_CLIENT_SIZE;
    return audit_buffer_add_client(&server->auditing.log->buffer, &client, server->shared.now);
}

uint8_t *auditing_entry_add(struct conn *conn, struct audit_entry entry, struct wire_label label)
{
    struct auditing *auditing = &server_of(conn)->auditing;
    struct audit_buffer *buffer = &auditing->log->buffer;
    uint64_t epoch = server_epoch(server_of(conn));
    audit_buffer_prepare(buffer, (uint32_t)label.actor_len + entry.body_len, conn->shared->now);

    /* An entry refers to a CLIENT entry of its own block. A new map needs another one too, because
     * the text of the purpose comes from the map. */
    if (conn->audit.block != buffer->block.sequence || conn->audit.epoch != epoch)
        conn->audit = (struct conn_audit){buffer->block.sequence, epoch, client_add(conn)};

    entry.client = conn->audit.client;
    entry.actor = wire_label_actor(&auditing->labels, label);
    entry.actor_len = label.actor_len;
    conn->account->audit_bytes += (uint32_t)AUDIT_ENTRY_HEADER + label.actor_len;
    return audit_buffer_add(buffer, entry, conn->shared->now);
}

uint8_t auditing_name_object(const struct access_policy *policy, const void *key, size_t key_len,
                             struct audit_key *logged)
{
    struct key_hash hash;
    size_t name_len = policy->objects ? object_key_name_len(key, key_len) : key_len;
    if (name_len == key_len || ((const uint8_t *)key)[name_len] != policy->keys.separator)
        return 0;
    key_locate(&policy->keys, key, name_len, &hash);
    logged->fingerprint = key_fingerprint(hash);
    size_t suffix = key_len - name_len;
    return suffix == OBJECT_KEY_MARKER_SUFFIX || suffix == OBJECT_KEY_PART_SUFFIX
               ? AUDIT_ENTRY_UPLOAD
               : AUDIT_ENTRY_CHUNK;
}

/* Logs the write of the frame's entry `index`, which has ended with `status`. */
static void write_add(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                      const struct store_entry *entry, uint32_t index, int status)
{
    const struct record *record = &entry->record;

    /* Like a shed request, this write has had no effect, and its client will repeat it. */
    if (status == KHO_EBUSY)
        return;

    if ((policy->collection != record->collection &&
         access_policy_load(server_of(conn), policy, record->collection) != 0) ||
        !auditing_wants(policy, status) || KHO_MUTATION(audit_write_unlogged))
        return;

    /* A record may have been refused before its key was located. */
    struct key_hash hash = {0};
    uint32_t partition = status == 0
                             ? entry->partition
                             : key_locate(&policy->keys, record->key, record->key_len, &hash);

    /* A repair's copy and a reader's attested rewrite (R11) store no new value, so both are logged
     * as copies. */
    enum audit_action action = kind == ACCESS_WRITE ? AUDIT_ACTION_PUT : AUDIT_ACTION_COPY;
    if (kind == ACCESS_WRITE && record_is_tombstone(record))
        action = AUDIT_ACTION_DELETE;

    /* A rewrite or a retry has an origin other than its ballot (R8). The entry records that, so
     * that it can be told from the first write of a value. */
    bool again = kind == ACCESS_WRITE && record_has_earlier_origin(record);
    struct audit_key key = auditing_key_of(policy, partition, status == 0 ? entry->hash : hash,
                                           true, auditing_outcome(status, WIRE_PRESENT));
    uint8_t flags = auditing_name_object(policy, record->key, record->key_len, &key);

    uint8_t *version =
        auditing_key(conn, policy, index, action, again ? flags | AUDIT_ENTRY_AGAIN : flags, key);
    kho_store64(version, record->version.counter);
    kho_store32(version + 8, record->version.writer);
}

void auditing_writes(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                     const struct store_entry *entries, const int32_t *statuses, uint32_t first,
                     uint32_t count)
{
    /* While `refusing` is set, no write to an audited collection succeeds, so none is logged. */
    if (!is_auditing(server_of(conn)) || server_of(conn)->auditing.refusing)
        return;
    for (uint32_t i = 0; i < count; i++)
        write_add(conn, policy, kind, &entries[i], first + i, statuses[i]);
}

void auditing_event(struct conn *conn, enum audit_action action, uint32_t collection,
                    const char *text)
{
    event_add(server_of(conn), conn->account, &conn->peer, action, collection, text);
}

void auditing_denial(struct server *server, struct account *account, const struct principal *peer,
                     uint32_t collection, const char *text)
{
    struct audit_log *log = server->auditing.log;
    /* Any client can cause denials, so their entries must not use the admins' reserve. */
    if (log != NULL && !is_refused(log, &(struct account){0}) &&
        event_add(server, account, peer, AUDIT_ACTION_DENIED, collection, text))
        account->denials_audited++;
}

/* Logs how many denials of the account were left out, if that is due. */
static void count_denials_of(struct server *server, struct account *account)
{
    uint64_t before = account->denials_audited;
    if (account->denials == before || server->shared.now.mono_ns < account->next_log_ns)
        return;

    char text[80];
    snprintf(text, sizeof text, "%llu more denials of this client were left out",
             (unsigned long long)(account->denials - before));
    auditing_denial(server, account, &account->principal, 0, text);
    if (account->denials_audited > before)
        account->denials_audited = account->denials;
}

void auditing_count_denials(struct server *server)
{
    struct accounts *accounts = &server->shared.accounts;
    if (!server->auditing.denials_pending || !is_auditing(server))
        return;

    server->auditing.denials_pending = false;
    for (struct account *a = accounts->table; a < accounts->table + accounts->count; a++) {
        count_denials_of(server, a);
        server->auditing.denials_pending |= a->denials != a->denials_audited;
    }
}

/* --- Ranges ----------------------------------------------------------------------------------- */

static const struct key_fingerprint LAST_FINGERPRINT = {UINT64_MAX, UINT8_MAX};

static void range_add(struct conn *conn, uint32_t collection, enum audit_action action,
                      uint8_t flags, struct audit_key first, struct audit_key last)
{
    struct wire_label label = wire_label_of(&server_of(conn)->auditing.labels, 0);
    const struct audit_entry entry = {.kind = AUDIT_RANGE,
                                      .action = (uint8_t)action,
                                      .flags = flags,
                                      .collection = collection,
                                      .body_len = AUDIT_RANGE_SIZE};
    if (KHO_MUTATION(audit_range_unlogged))
        return;

    uint8_t *to = auditing_entry_add(conn, entry, label);
    first.outcome = AUDIT_OK;
    first.call = label.call;
    audit_key_encode(&first, to);
    audit_key_encode(&last, to + AUDIT_KEY_SIZE);
    server_of(conn)->auditing.log->entries++;
    conn->account->audit_bytes += AUDIT_RANGE_SIZE;
}

void auditing_stream(struct conn *conn, uint32_t collection, const uint8_t *wanted)
{
    struct server *server = server_of(conn);
    uint32_t from = 0, to = store_map(server->store)->partitions;
    if (!is_auditing(server) || !is_audited(server, collection))
        return;

    while (from < to && wanted[from] == KHO_STREAM_NOTHING)
        from++;
    while (from < to && wanted[to - 1] == KHO_STREAM_NOTHING)
        to--;

    if (from < to)
        range_add(
            conn, collection != 0 ? collection : KHO_ALL, AUDIT_ACTION_EXPORT, AUDIT_ENTRY_PAGE,
            (struct audit_key){.partition = (uint16_t)from},
            (struct audit_key){.partition = (uint16_t)(to - 1), .fingerprint = LAST_FINGERPRINT});
}

static struct audit_key cursor_of(const struct request *request)
{
    return (struct audit_key){.partition = (uint16_t)request->query.partition_from,
                              .fingerprint = request->query.fingerprint};
}

void auditing_group(const struct request *request, const struct access_policy *policy)
{
    struct audit_key first = cursor_of(request), last = first;
    if (!policy->audited || first.partition >= request->query.partition_to)
        return;
    struct key_hash hash;
    key_locate(&policy->keys, request->body, request->body_len, &hash);
    first.group = audit_group_tag(&policy->keys, hash);
    last.fingerprint = (struct key_fingerprint){request->last_high, UINT8_MAX};
    range_add(request->conn, policy->collection, AUDIT_ACTION_LIST, 0, first, last);
}

int auditing_coroutine_begin(struct request *request)
{
    struct server *server = server_of(request->conn);
    enum treatment treatment = TYPES[request->type].treatment;
    if (!is_auditing(server) || treatment == EXEMPT || treatment == AS_COUNT ||
        (treatment == BY_KEY ? !request->audited : !is_audited(server, request->query.collection)))
        return 0;

    auditing_resume(request);
    int status = admit(request->conn, treatment == BY_KEY ? request->count : 1);

    /* The flag may be left from the last frame, and does not apply to this run. */
    server->auditing.refusing = false;
    server->auditing.refusals += status == KHO_EAUDIT;

    /* Note where this run starts, for auditing_coroutine_end(). The listing of a group is exempt,
     * because auditing_group() has already logged its whole range. */
    bool logged = request->type == WIRE_LIST && request->query.mode == KHO_LIST_GROUP;
    if (status == 0 && treatment == BY_RANGE && !logged) {
        server->auditing.coroutine = request;

        /* A feed logs nothing until it finds a change, so until then it keeps the start of its
         * first run. */
        if (request->type != WIRE_CHANGES || request->page_entries > 0 || !request->audited)
            request->unlogged_from = cursor_of(request);
        request->audited = true;
    }
    return status;
}

void auditing_coroutine_end(struct request *request)
{
    struct auditing *auditing = &server_of(request->conn)->auditing;
    if (auditing->coroutine != request)
        return;
    auditing->coroutine = NULL;

    /* A feed that finds no change learns no more than a digest shows. Idle feeds poll many times
     * per second, and would fill the log. A later run that finds a change logs this range too. */
    if (request->type == WIRE_CHANGES && request->page_entries == 0)
        return;

    /* If the cursor has not moved, the run has listed nothing. */
    struct audit_key first = request->unlogged_from, last = cursor_of(request);
    if (first.partition == last.partition &&
        key_fingerprint_compare(first.fingerprint, last.fingerprint) == 0)
        return;

    /* The cursor is past the listed keys, but a logged range includes its end. Subtract one. */
    if (last.fingerprint.low-- == 0 && last.fingerprint.high-- == 0)
        last.partition--;

    /* A listing that sends values is an export (R13.10). */
    bool values = (request->query.mode == KHO_LIST_RECORDS && !request->query.brief) ||
                  request->query.mode == KHO_LIST_FROM_DISK;
    enum audit_action action = values ? AUDIT_ACTION_EXPORT : AUDIT_ACTION_LIST;
    range_add(request->conn, request->query.collection,
              request->type == WIRE_CHANGES ? AUDIT_ACTION_CHANGES : action, 0, first, last);
}
