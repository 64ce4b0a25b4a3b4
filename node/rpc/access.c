/* access.c: owns the tables of who may do what, and applies them with the current map (R12).
 *
 * A request has a kind of access, and may name a collection. It is allowed if the client's role is
 * enough for that kind, or if the client has one of the kind's rights on the collection. An admin
 * may do everything but read the audit log. Whatever the tables do not mention needs an admin.
 *
 * A denial is KHO_EDENIED, and leaves the connection open. A connection is closed once the map or
 * the time no longer allows its certificate. The client learns why when it connects again. */
#include "node/rpc/access.h"

#include "node/rpc/auditing.h"
#include "node/rpc/request_fields.h"

#include <internal/proto/erasure.h>
#include <internal/proto/map_family.h>
#include <internal/proto/map_grants.h>
#include <stdio.h>

#define ROLE(name) (1u << KHO_ROLE_##name)

/* The collection in which a monitor or an auditor has every right but `erase`, without a grant. */
#define HEALTH_COLLECTION "kho.health"
#define MIRROR_COLLECTION "kho.mirror"
#define LAYOUT_COLLECTION "kho.imports" /* a hold gets the CSV header of its source there */

/* The key prefixes that clients other than admins may write in these two collections, which are not
 * audited. A prefix of auditors alone must be followed by exactly the auditor's name. */
static const struct report {
    const char *prefix;
    uint32_t roles;
} REPORTS[] = {{"probe/", ROLE(MONITOR) | ROLE(AUDITOR)},
               {"nodes/down", ROLE(MONITOR) | ROLE(AUDITOR)},
               {"audit/", ROLE(AUDITOR)},
               {"archive/", ROLE(AUDITOR)},
               {"backup/", ROLE(SERVICE)},
               {"mirror/", ROLE(SERVICE)},
               {"job/ledgers", ROLE(SERVICE)},
               {"job/holds", ROLE(SERVICE)},
               {"job/check", ROLE(SERVICE)},
               {"directory/", ROLE(SERVICE)},
               {"volumes/", ROLE(AUDITOR)},
               {"job/receipts", ROLE(SERVICE)}};

/* A right that no grant can name. It lets a service that may erase in a data set find out which
 * keys its legal holds have. */
enum { RIGHT_FIND_HELD = 0x80 };
_Static_assert((RIGHT_FIND_HELD & KHO_RIGHTS_ALL) == 0, "the right is not one of a grant");

/* The minimum interval between two log lines about the denials of one principal. */
static const uint64_t LOG_INTERVAL_NS = 10ull * 1000 * 1000 * 1000;

static const struct kind {
    uint32_t roles;  /* the roles, besides admin, that are allowed without any right */
    uint32_t rights; /* any one of these rights on the collection allows the access */
    const char *action;
} KINDS[ACCESS_KINDS] = {
    [ACCESS_ADMIN] = {0, 0, "send an admin's request"},
    [ACCESS_CONNECT] = {ROLE(SERVICE) | ROLE(MONITOR) | ROLE(AUDITOR), 0, "use the cluster"},
    [ACCESS_OBSERVE] = {ROLE(MONITOR) | ROLE(AUDITOR), 0, "get statistics"},
    [ACCESS_REPORT] = {ROLE(MONITOR), 0, "report on the node's health"},
    [ACCESS_AUDIT] = {ROLE(AUDITOR), 0, "read the audit log"},
    [ACCESS_DIGEST] = {ROLE(MONITOR) | ROLE(AUDITOR), KHO_RIGHT_LIST, "get digests"},
    [ACCESS_HEADER] = {0, KHO_RIGHTS_ALL | RIGHT_FIND_HELD, "look up keys"},
    [ACCESS_READ] = {0, KHO_RIGHT_READ, "read records"},
    [ACCESS_LIST] = {0, KHO_RIGHT_LIST, "list records"},
    [ACCESS_WRITE] = {0, KHO_RIGHT_WRITE, "put records"},
    [ACCESS_DELETE] = {0, KHO_RIGHT_WRITE | KHO_RIGHT_ERASE, "change records"},
    [ACCESS_COPY] = {0, 0, "copy records without an attestation"},
    [ACCESS_GROUP] = {0, KHO_RIGHT_GROUP | KHO_RIGHT_ERASE | RIGHT_FIND_HELD,
                      "list the keys of a group"},
    [ACCESS_ERASE] = {0, KHO_RIGHT_ERASE, "erase records"},
    [ACCESS_PROGRESS] = {ROLE(AUDITOR), KHO_RIGHT_ERASE, "check erasures"},
};

/* The access kind that each request type needs. request_kind() handles the exceptions. */
static const enum access_kind REQUESTS[WIRE_TYPE_END] = {
    [WIRE_MAP] = ACCESS_CONNECT,
    [WIRE_FLUSH] = ACCESS_CONNECT,
    [WIRE_CLOCK] = ACCESS_CONNECT,

    /* In these requests, each key is also checked, for the ACCESS_* kinds named on the right. */
    [WIRE_PROBE] = ACCESS_CONNECT,        /* HEADER, or OBSERVE for a key hash of zero */
    [WIRE_READ] = ACCESS_CONNECT,         /* HEADER or READ by key, LIST by fingerprint */
    [WIRE_PREPARE] = ACCESS_CONNECT,      /* DELETE, or READ if it is attested */
    [WIRE_WRITE] = ACCESS_CONNECT,        /* WRITE, DELETE or COPY, or READ if it is attested */
    [WIRE_WRITE_BLOCKS] = ACCESS_CONNECT, /* WRITE, DELETE or COPY */
    [WIRE_WRITE_LARGE] = ACCESS_CONNECT,  /* like a WRITE */
    [WIRE_DATA] = ACCESS_CONNECT,         /* the last frame is checked like its WRITE_LARGE */

    /* These requests name one collection, or all collections. */
    [WIRE_LIST] = ACCESS_LIST,
    [WIRE_CHANGES] = ACCESS_LIST,
    [WIRE_STREAM] = ACCESS_LIST,
    [WIRE_DIGEST] = ACCESS_DIGEST,
    [WIRE_ERASE] = ACCESS_ERASE,

    [WIRE_STATUS] = ACCESS_OBSERVE,
    [WIRE_DAMAGE_MARKERS] = ACCESS_OBSERVE,
    [WIRE_PRINCIPALS] = ACCESS_OBSERVE,
    [WIRE_AUDIT] = ACCESS_AUDIT,

    [WIRE_MAP_PUSH] = ACCESS_ADMIN,
    [WIRE_FENCE] = ACCESS_ADMIN,
    [WIRE_STAMP] = ACCESS_ADMIN,
    [WIRE_LEASE] = ACCESS_ADMIN,
    [WIRE_MARKER_CLEAR] = ACCESS_ADMIN,
    [WIRE_DISCARD] = ACCESS_ADMIN,
    [WIRE_TOMBSTONES] = ACCESS_ADMIN,
    [WIRE_PURGE] = ACCESS_ADMIN,
};

/* Returns the kind of a request. Its handler rejects a body of the wrong length later. */
static enum access_kind request_kind(uint8_t type, const uint8_t *body, uint32_t len)
{
    /* A STATUS with a body carries a health report, which changes what the node reports to
     * others. */
    if (type == WIRE_STATUS && len > 0)
        return ACCESS_REPORT;

    /* Any client may relay a map, because the node checks the map's signature (R10). */
    if (type == WIRE_MAP_PUSH && len >= WIRE_MAP_PUSH_HEADER &&
        body[PUSH_AT_COMMIT] == KHO_PUSH_RELAY)
        return ACCESS_CONNECT;

    /* Only an admin may use KHO_LIST_FROM_DISK, since it evicts blocks from the shared cache. */
    if (type == WIRE_LIST && len == WIRE_LIST_REQUEST && body[LIST_AT_MODE] == KHO_LIST_FROM_DISK)
        return ACCESS_ADMIN;
    if (type == WIRE_LIST && len >= WIRE_LIST_REQUEST && body[LIST_AT_MODE] == KHO_LIST_GROUP)
        return ACCESS_GROUP;

    /* Recompacting segments is expensive, so only an admin may start that early. */
    if (type == WIRE_ERASE && len > ERASE_AT_NOW && body[ERASE_AT_NOW] != 0 &&
        !KHO_MUTATION(erase_now_by_anyone))
        return ACCESS_ADMIN;
    if (type == WIRE_ERASE && len > ERASE_AT_NOW && body[ERASE_AT_KIND] == ERASURE_PROGRESS)
        return ACCESS_PROGRESS;

    return type < WIRE_TYPE_END ? REQUESTS[type] : ACCESS_ADMIN;
}

uint32_t access_request_collection(const struct server *server, uint8_t type, const uint8_t *body,
                                   uint32_t len)
{
    uint32_t offset = 0;
    if (type == WIRE_STREAM)
        offset = WIRE_STREAM_REQUEST + store_map(server->store)->partitions;
    else if (type == WIRE_ERASE)
        offset = 4;
    else if (type != WIRE_LIST && type != WIRE_CHANGES && type != WIRE_DIGEST)
        return KHO_ALL;
    return len >= offset + 4 ? kho_load32(body + offset) : KHO_ALL;
}

/* --- Denials ---------------------------------------------------------------------------------- */

/* Counts a denial. Returns true if it should be logged too. */
static bool denial_count(struct server *server, struct account *account)
{
    uint64_t now_ns = server->shared.now.mono_ns;
    server->requests_denied++;
    server->auditing.denials_pending = true;
    account->denials++;
    account->used_ns = account->denied_ns = now_ns;
    if (now_ns < account->next_log_ns)
        return false;
    account->next_log_ns = now_ns + LOG_INTERVAL_NS;
    return true;
}

static void denial_log(struct server *server, struct account *account, const struct principal *peer,
                       uint32_t collection, const char *what)
{
    char text[sizeof(struct event)];
    bool plaintext = peer->role == KHO_ROLE_NONE;
    snprintf(text, sizeof text, "%s %s %s (denial %llu of this client)",
             plaintext ? "a client without" : kho_role_name(peer->role),
             plaintext ? "a certificate" : peer->name, what, (unsigned long long)account->denials);
    env_log(server->env, EVENT_WARNING, "%s", text);
    auditing_denial(server, account, peer, collection, text);
}

void access_map_refused(struct conn *conn, uint64_t epoch, const char *reason)
{
    char what[200];
    if (!denial_count(server_of(conn), conn->account))
        return;
    snprintf(what, sizeof what, "sent a cluster map of epoch %llu, which was refused: %s",
             (unsigned long long)epoch, reason);
    denial_log(server_of(conn), conn->account, &conn->peer, 0, what);
}

static void denial_record(struct conn *conn, uint32_t collection, enum access_kind kind)
{
    struct server *server = server_of(conn);
    const struct map *map = store_map(server->store);
    if (!denial_count(server, conn->account))
        return;

    struct map_collection named = {0};
    bool found = map != NULL && map_find_collection(map, collection, &named);
    char what[224];
    snprintf(what, sizeof what, "may not %s%s%s; see 'kho grant ls'", KINDS[kind].action,
             found ? " in collection " : "", named.name);
    denial_log(server, conn->account, &conn->peer, named.id, what);
}

/* --- Connections ------------------------------------------------------------------------------ */

bool access_restricted(const struct conn *conn)
{
    return conn->peer.role != KHO_ROLE_ADMIN && access_secured(server_of(conn));
}

static bool certificate_current(const struct server *server, const struct principal *peer)
{
    uint64_t now_s = server->shared.now.wall_ms / 1000;
    return peer->role == KHO_ROLE_NONE || now_s <= peer->not_after_s ||
           KHO_MUTATION(expired_served);
}

int access_check_peer(const struct server *server, const struct principal *peer)
{
    const struct map *map = store_map(server->store);
    if (peer->role == KHO_ROLE_NONE)
        return access_secured(server) && !KHO_MUTATION(plaintext_served) ? KHO_EPLAINTEXT : 0;
    if (peer->role == KHO_ROLE_NODE && !KHO_MUTATION(node_as_client))
        return KHO_ECERTNAME;
    if (map != NULL && map_is_revoked(map, peer) && !KHO_MUTATION(revoked_served))
        return KHO_ECERTREVOKED;
    return certificate_current(server, peer) ? 0 : KHO_ECERTEXPIRED;
}

int access_check_release(const struct server *server, const struct principal *peer,
                         uint32_t release)
{
    const struct map *map = store_map(server->store);
    if (map == NULL || !map->has_locks || !access_predates_locks(release))
        return 0;
    const bool changes_maps =
        access_secured(server) ? peer->role == KHO_ROLE_ADMIN : map_in_etcd(map);
    return changes_maps ? KHO_EFEATURE : 0;
}

void access_peer_refused(struct server *server, struct account *account, int status)
{
    char what[224];
    if (!denial_count(server, account))
        return;
    snprintf(what, sizeof what, "was disconnected: %s", kho_error_sentence(status));
    denial_log(server, account, &account->principal, 0, what);
}

void access_release_refused(struct server *server, struct account *account, uint32_t release)
{
    char what[160];
    if (!denial_count(server, account))
        return;
    snprintf(what, sizeof what,
             "was refused: it runs kho %s and this node runs %s, so upgrade that client",
             release_format(release, &(struct release_text){0}), KHO_VERSION);
    denial_log(server, account, &account->principal, 0, what);
}

static void close_refused(struct conn *conn, int status)
{
    if (status == 0 || !conn->admitted || conn->phase == CONN_CLOSING)
        return;
    access_peer_refused(server_of(conn), conn->account, status);
    conn_abort(conn);
}

void access_close_expired(struct conn *conn)
{
    if (!certificate_current(server_of(conn), &conn->peer))
        close_refused(conn, KHO_ECERTEXPIRED);
}

void access_close_all_expired(struct server *server)
{
    struct conn_shared *shared = &server->shared;
    if (shared->now.wall_ms / 1000 <= shared->first_expiry_s)
        return;

    shared->first_expiry_s = UINT64_MAX;
    QUEUE_FOREACH (link, &shared->lru) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        access_close_expired(conn);
        conn_note_expiry(conn);
    }
}

void access_apply_map(struct server *server)
{
    auditing_apply_map(server);
    if (server_epoch(server) == server->access_epoch)
        return;

    server->access_epoch = server_epoch(server);
    accounts_set_limits(&server->shared.accounts, store_map(server->store));

    /* The new map may revoke a certificate whose connections are already open. */
    if (KHO_MUTATION(refused_stays_open))
        return;
    QUEUE_FOREACH (link, &server->shared.lru) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        close_refused(conn, access_check_peer(server, &conn->peer));
        close_refused(conn, access_check_release(server, &conn->peer, conn->release));
    }
}

/* --- Rights ----------------------------------------------------------------------------------- */

/* Returns the id of the purpose `job`, or 0 if `stated` is the id of another one. */
static uint64_t job_purpose(const char *job, uint64_t stated)
{
    uint64_t id = purpose_id(job, strlen(job));
    return stated == 0 || stated == id ? id : 0;
}

/* Returns the rights to read that a service has for the purpose `job`, unless `purpose` is the id
 * of another one. */
static uint32_t rights_of_job(const struct conn *conn, const struct map *map, uint32_t collection,
                              uint64_t purpose, const char *job, uint64_t now_s)
{
    uint64_t id = job_purpose(job, purpose);
    uint32_t possible = id != 0 ? KHO_RIGHTS_READING : 0u;
    return possible & map_granted(map, conn->peer.name, id, collection, now_s);
}

/* Returns the rights that a service's grants name on a collection, whatever its state. Unless
 * `purpose` is 0, only the grants with that purpose_id() count. A fence or a quarantine suspends
 * most grants, so the rights that derive from those end too (R12.6). */
static uint32_t rights_granted(const struct conn *conn, const struct map *map, uint32_t collection,
                               uint64_t purpose, uint64_t now_s)
{
    struct map_collection settings = {0};
    if (map_find_collection(map, collection, &settings) && settings.fenced)
        return rights_of_job(conn, map, collection, purpose, KHO_PURPOSE_MIRROR, now_s);

    uint32_t rights = map_granted(map, conn->peer.name, KHO_MUTATION(purpose_ignored) ? 0 : purpose,
                                  collection, KHO_MUTATION(grant_never_ends) ? 0 : now_s);
    if (!settings.quarantined)
        return rights;
    return (rights & KHO_RIGHT_ERASE) |
           rights_of_job(conn, map, collection, purpose, KHO_PURPOSE_BACKUP, now_s) |
           rights_of_job(conn, map, collection, purpose, KHO_PURPOSE_MIRROR, now_s);
}

/* Returns a service's rights on the current collection of a data set. If there is none, the
 * grants on the collections that are trashed or filling count. */
static uint32_t rights_on_dataset(const struct conn *conn, const struct map *map, uint64_t dataset,
                                  uint64_t purpose, uint64_t now_s)
{
    uint32_t rights = 0;
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection member;
        map_collection(map, i, &member);
        if (member.dataset != dataset || member.kind != KHO_COLLECTION_ORDINARY)
            continue;
        if (map_collection_is_current(&member))
            return rights_granted(conn, map, member.id, purpose, now_s);
        rights |= rights_granted(conn, map, member.id, purpose, now_s);
    }
    return rights;
}

/* Returns the union of a service's rights on the data sets that the erasures of one reach. */
static uint32_t rights_in_reach(const struct conn *conn, const struct map *map, uint64_t dataset,
                                uint64_t now_s)
{
    uint32_t rights = 0;
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other;
        map_collection(map, i, &other);
        if (other.dataset != dataset && family_reaches(dataset, other.dataset))
            rights |= rights_on_dataset(conn, map, other.dataset, conn->purpose, now_s);
    }
    return rights;
}

/* Returns `right` if a service has it for this purpose on a relative whose erasures cover the data
 * set, else 0. Those are its originals, and each copy in which an erasure may begin (R14.13). The
 * grants of a dropped copy thus give nothing in a relative that is in use, unless that is a copy of
 * it. */
static uint32_t right_from_relative(const struct conn *conn, const struct map *map,
                                    uint64_t dataset, uint64_t purpose, uint32_t right,
                                    uint64_t now_s)
{
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other, preferred;
        map_collection(map, i, &other);
        bool is_original = family_is_copy(dataset, other.dataset);
        bool is_other_copy = other.dataset != dataset && !family_is_root(other.dataset) &&
                             family_same(other.dataset, dataset);
        if (!is_original &&
            !(is_other_copy && !map_find_preferred_relative(map, other.dataset, &preferred)))
            continue;

        if ((rights_on_dataset(conn, map, other.dataset, purpose, now_s) & right) != 0)
            return right;
    }
    return 0;
}

static uint32_t rights_from_family(const struct conn *conn, const struct map *map, uint64_t dataset,
                                   uint64_t now_s)
{
    return right_from_relative(conn, map, dataset, conn->purpose, KHO_RIGHT_ERASE, now_s);
}

/* A ledger has no grants of its own. An eraser adds entries, but cannot read them (R14.11). */
static uint32_t rights_on_ledger(uint32_t on_dataset)
{
    if (KHO_MUTATION(ledger_open_to_all) && on_dataset != 0)
        on_dataset = KHO_RIGHTS_ALL;
    return ((on_dataset & KHO_RIGHT_LIST) != 0 ? KHO_RIGHTS_READING : 0u) |
           ((on_dataset & KHO_RIGHT_ERASE) != 0 ? KHO_RIGHT_WRITE : 0u);
}

/* Returns true if a service may list a data set or such a relative for this purpose, and has not
 * stated another. */
static bool lists_dataset_for(const struct conn *conn, const struct map *map, uint64_t dataset,
                              const char *purpose, uint64_t now_s)
{
    uint64_t id = job_purpose(purpose, conn->purpose);
    return id != 0 && ((rights_on_dataset(conn, map, dataset, id, now_s) & KHO_RIGHT_LIST) != 0 ||
                       right_from_relative(conn, map, dataset, id, KHO_RIGHT_LIST, now_s) != 0);
}

/* Returns true if the hold's source is fenced, or if it was dropped and another collection is. */
static bool hold_is_fenced(const struct map *map, const struct map_collection *hold)
{
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(hold->dataset)) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (one.dataset == hold->dataset && map_collection_is_current(&one))
            return one.fenced;
    }
    return map->has_fenced;
}

/* Returns a service's rights on a legal hold (R14.7). Those that follow from its rights on the
 * source are derived here, so that they end together with them. */
static uint32_t rights_on_hold(const struct conn *conn, const struct map *map,
                               const struct map_collection *hold, uint64_t now_s)
{
    /* A hold that is still being filled is incomplete, so no service may use it. */
    if (!map_collection_is_sealed(hold))
        return 0;
    uint32_t rights = rights_granted(conn, map, hold->id, conn->purpose, now_s);

    /* After a failover, a grant that the new site withdraws would stay valid here. The fence
     * therefore covers holds too, and leaves only the mirror's grants (R12.6). */
    if (rights != 0 && hold_is_fenced(map, hold)) {
        uint64_t mirror = purpose_id(KHO_PURPOSE_MIRROR, strlen(KHO_PURPOSE_MIRROR));
        rights &= rights_granted(conn, map, hold->id, mirror, now_s);
    }

    /* Whatever its grants say, no service may change a hold (R14.7). */
    if (!KHO_MUTATION(held_written))
        rights &= KHO_RIGHTS_READING;

    /* A service that may list the data set for the purpose `backup` or `mirror` must copy its holds
     * too, and needs no grant for each. */
    if (lists_dataset_for(conn, map, hold->dataset, KHO_PURPOSE_BACKUP, now_s) ||
        lists_dataset_for(conn, map, hold->dataset, KHO_PURPOSE_MIRROR, now_s))
        rights |= KHO_RIGHTS_READING;

    /* An eraser must check that no hold has its keys (R14.7), also in the relatives that its
     * erasure reaches (R14.13). */
    uint32_t on_sources = rights_on_dataset(conn, map, hold->dataset, conn->purpose, now_s) |
                          rights_from_family(conn, map, hold->dataset, now_s);
    if ((on_sources & KHO_RIGHT_ERASE) != 0)
        rights |= RIGHT_FIND_HELD;
    return rights;
}

/* Returns true if a service may write the reports of the job with this purpose. */
static bool runs_job(const struct conn *conn, const struct map *map, const char *job,
                     uint64_t now_s)
{
    uint64_t id = job_purpose(job, conn->purpose);
    int index = map_collection_by_name(map, HEALTH_COLLECTION);
    struct map_collection health;
    if (index < 0 || conn->peer.role != KHO_ROLE_SERVICE || id == 0)
        return false;
    map_collection(map, (uint32_t)index, &health);
    return (rights_granted(conn, map, health.id, id, now_s) & KHO_RIGHT_WRITE) != 0;
}

/* Returns KHO_RIGHT_LIST for the backup job if all collections that a ledger reaches are dropped,
 * else 0. No grant can name those, but their backups still need the last erasures (R14.11). */
static uint32_t rights_after_drop(const struct conn *conn, const struct map *map, uint64_t dataset,
                                  uint64_t now_s)
{
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other;
        map_collection(map, i, &other);
        if (other.kind == KHO_COLLECTION_ORDINARY && other.state != KHO_COLLECTION_TRASHED &&
            family_reaches(dataset, other.dataset))
            return 0;
    }
    return runs_job(conn, map, KHO_PURPOSE_BACKUP, now_s) ? KHO_RIGHT_LIST : 0;
}

/* Returns what the kind and the state of a collection leave of a service's rights (R12). */
static uint32_t rights_of_service(const struct conn *conn, const struct map *map, uint32_t id,
                                  uint64_t now_s)
{
    struct map_collection collection;
    if (!map_find_collection(map, id, &collection))
        return 0;

    /* A ledger applies to the copies too, so their backups and mirrors must read it. That of a root
     * records the erasures of its whole family (R14.13). */
    uint64_t dataset = collection.dataset;
    if (collection.kind == KHO_COLLECTION_LEDGER)
        return rights_on_ledger(
            rights_on_dataset(conn, map, dataset, conn->purpose, now_s) |
            (rights_in_reach(conn, map, dataset, now_s) & KHO_RIGHT_LIST) |
            rights_after_drop(conn, map, dataset, now_s) |
            (family_is_root(dataset) ? rights_from_family(conn, map, dataset, now_s) : 0));
    if (collection.kind == KHO_COLLECTION_HOLD && collection.state != KHO_COLLECTION_TRASHED)
        return rights_on_hold(conn, map, &collection, now_s);

    uint32_t rights = rights_granted(conn, map, id, conn->purpose, now_s);
    uint32_t from_family = rights_from_family(conn, map, dataset, now_s);
    if (collection.state == KHO_COLLECTION_LIVE || KHO_MUTATION(state_ignored))
        return rights | from_family;
    if (collection.state == KHO_COLLECTION_MIRRORED)
        return rights & KHO_RIGHTS_READING;
    if (!map_collection_is_erasable(&collection))
        return 0;

    /* An erasure must reach every copy that is out of use. */
    rights = rights_on_dataset(conn, map, dataset, conn->purpose, now_s);
    return (rights & KHO_RIGHT_ERASE) | from_family;
}

static uint32_t rights_look_up(const struct conn *conn, const struct map *map, uint32_t collection,
                               uint64_t now_s)
{
    if (conn->peer.role == KHO_ROLE_SERVICE || KHO_MUTATION(grant_any_role))
        return rights_of_service(conn, map, collection, now_s);
    int index = map_collection_by_id(map, collection);
    bool health = (KINDS[ACCESS_OBSERVE].roles >> conn->peer.role & 1) != 0 && index >= 0 &&
                  index == map_collection_by_name(map, HEALTH_COLLECTION);
    return health ? KHO_RIGHTS_READING | KHO_RIGHT_WRITE : 0;
}

/* Returns the client's rights on a collection. Grants end at whole seconds, so the connection
 * caches the rights until the map or the second changes. */
static uint32_t rights_on(struct conn *conn, uint32_t collection)
{
    const struct map *map = store_map(conn->shared->store);
    uint64_t now_s = conn->shared->now.wall_ms / 1000;
    struct conn_rights *cache = &conn->rights;
    if (map == NULL || collection == 0 || collection == KHO_ALL)
        return 0;

    if ((cache->epoch != map->epoch && !KHO_MUTATION(rights_outlive_map)) || cache->time_s != now_s)
        *cache = (struct conn_rights){.epoch = map->epoch, .time_s = now_s};

    uint32_t slot = collection % CONN_RIGHTS_CACHED;
    if (cache->collections[slot] != collection) {
        cache->collections[slot] = collection;
        cache->rights[slot] = (uint8_t)rights_look_up(conn, map, collection, now_s);
    }
    return cache->rights[slot];
}

/* Returns true if a secured node allows the access. */
static bool entitled(struct conn *conn, uint32_t collection, enum access_kind kind)
{
    /* An admin may do everything except collect the audit log, which records the admins'
     * actions. */
    if (conn->peer.role == KHO_ROLE_ADMIN)
        return kind != ACCESS_AUDIT || KHO_MUTATION(audit_admin_reads);
    if ((KINDS[kind].roles >> conn->peer.role & 1) != 0)
        return true;
    if (kind == ACCESS_COPY && KHO_MUTATION(copy_unattested))
        return true;

    uint32_t rights = KINDS[kind].rights;
    /* A writer of objects measures their collection, to enforce its quota. */
    const struct map *map = store_map(conn->shared->store);
    struct map_collection settings;
    if (kind == ACCESS_DIGEST && map != NULL && map_find_collection(map, collection, &settings) &&
        settings.objects)
        rights |= KHO_RIGHT_WRITE;

    /* The receipts job needs no right on any records. */
    if (kind == ACCESS_PROGRESS && map != NULL &&
        runs_job(conn, map, KHO_PURPOSE_RECEIPTS, conn->shared->now.wall_ms / 1000))
        return true;
    return rights != 0 && (rights_on(conn, collection) & rights) != 0;
}

bool access_permits(struct conn *conn, uint32_t collection, enum access_kind kind)
{
    return !access_restricted(conn) || entitled(conn, collection, kind);
}

bool access_allowed(struct conn *conn, uint32_t collection, enum access_kind kind)
{
    struct server *server = server_of(conn);
    if (!access_secured(server) || entitled(conn, collection, kind))
        return true;
    if (!server->frame_denied)
        denial_record(conn, collection, kind);
    server->frame_denied = true;
    return false;
}

/* --- Requests --------------------------------------------------------------------------------- */

int access_check_request(struct conn *conn, const struct wire_header *header, const uint8_t *body,
                         uint32_t len)
{
    struct server *server = server_of(conn);
    if (!access_secured(server))
        return 0;
    server->frame_denied = false;
    /* A DATA frame has no response, and is ignored unless it continues an allowed WRITE_LARGE. */
    if (header->type == WIRE_DATA || KHO_MUTATION(requests_unchecked))
        return 0;
    uint32_t collection = access_request_collection(server, header->type, body, len);
    return access_allowed(conn, collection, request_kind(header->type, body, len)) ? 0
                                                                                   : KHO_EDENIED;
}

bool access_still_allowed(struct conn *conn, uint32_t collection, enum access_kind kind)
{
    if (access_permits(conn, collection, kind) || KHO_MUTATION(coroutine_outlives_grant))
        return true;
    denial_record(conn, collection, kind);
    return false;
}

bool access_coroutine_may_continue(struct conn *conn, uint8_t type, uint32_t collection)
{
    return access_still_allowed(conn, collection, REQUESTS[type]);
}

int access_policy_load(const struct server *server, struct access_policy *policy,
                       uint32_t collection)
{
    const struct map *map = store_map(server->store);
    struct map_collection settings;
    if (!map_find_collection(map, collection, &settings))
        return KHO_ENOCOLLECTION;

    /* After auditing is turned off, it continues until the log has a note of that (R13.1). */
    const struct audit_log *log = server->auditing.log;
    bool audited =
        map->security.level != KHO_SECURITY_OFF &&
        (!settings.unaudited || (log != NULL && !audit_log_noted_off(log, map, collection)));

    /* Only a live collection has a quota. One that a restore or a mirror fills must take all that
     * its source has. */
    uint64_t quota_bytes = settings.state == KHO_COLLECTION_LIVE ? settings.quota_bytes : 0;
    *policy =
        (struct access_policy){.collection = collection,
                               .allowed = KHO_MUTATION(first_entry_decides) ? policy->allowed : 0,
                               .replicas = settings.replicas,
                               .audited = audited,
                               .fenced = settings.fenced && map_collection_is_current(&settings),
                               .mirrored = settings.state == KHO_COLLECTION_MIRRORED,
                               .sealed = map_collection_is_sealed(&settings),
                               .ledger = settings.kind == KHO_COLLECTION_LEDGER,
                               .objects = settings.objects,
                               .reports = strcmp(settings.name, HEALTH_COLLECTION) == 0 ||
                                          strcmp(settings.name, MIRROR_COLLECTION) == 0,
                               .for_hold = settings.kind == KHO_COLLECTION_HOLD ||
                                           strcmp(settings.name, LAYOUT_COLLECTION) == 0,
                               .quota_bytes = quota_bytes,
                               .lock = lock_of(&settings),
                               .keys = map_key_scheme(map, collection)};
    return 0;
}

int access_policy_check(struct conn *conn, struct access_policy *policy, uint32_t collection,
                        enum access_kind kind)
{
    /* Consecutive keys of one collection share the loaded policy. A policy that was never loaded
     * has the id 0, so that id must not count as a match. */
    if (policy->collection != collection || collection == 0) {
        int status = access_policy_load(server_of(conn), policy, collection);
        if (status != 0)
            return status;
    }

    struct auditing *auditing = &server_of(conn)->auditing;

    /* Refuse before checking access, because a denial would need an audit entry too. A probe with
     * ACCESS_OBSERVE names no real key and is never logged, so it passes. */
    if (auditing->refusing && policy->audited && kind != ACCESS_OBSERVE) {
        /* A frame counts as one refusal, however many of its keys are refused. */
        auditing->refusals += !auditing->key_refused;
        auditing->key_refused = true;
        return KHO_EAUDIT;
    }

    if ((policy->allowed >> kind & 1) == 0 && !access_allowed(conn, collection, kind))
        return KHO_EDENIED;
    policy->allowed |= 1u << kind;
    return 0;
}

int access_check_report(struct conn *conn, const struct record *record)
{
    for (const struct report *r = REPORTS; r < REPORTS + KHO_COUNT_OF(REPORTS); r++) {
        char key[16 + KHO_PRINCIPAL_NAME_MAX];
        bool named = r->roles == ROLE(AUDITOR);
        int len = snprintf(key, sizeof key, "%s%s", r->prefix, named ? conn->peer.name : "");
        if ((r->roles >> conn->peer.role & 1) != 0 &&
            (named ? record->key_len == len : record->key_len >= len) &&
            memcmp(record->key, key, (size_t)len) == 0)
            return 0;
    }

    return access_allowed(conn, record->collection, ACCESS_ADMIN) ? 0 : KHO_EDENIED;
}

bool access_is_replica(const struct server *server, uint32_t partition, uint32_t replicas)
{
    int self = store_map_self(server->store);
    const struct map *map = store_map(server->store);
    const struct shard_options *options = server->options;
    /* Check the shard too, or keys of another shard's partition would be reported as absent. */
    return self >= 0 && partition < map->partitions &&
           (partition % options->shard_count == options->shard || KHO_MUTATION(wrong_shard)) &&
           map_is_replica_in_any_placement(map, partition, replicas, (uint32_t)self);
}
