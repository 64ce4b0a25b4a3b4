/* access_check.c: keeps the admin's signatures, the adopted maps and the records that were seen,
 * and judges maps, denials and records by them. */
#include "tests/sim/check/access_check.h"

enum { BUCKETS = 4096 };

struct kept_map {
    struct kept_map *next;
    struct map map;
    bool from_node; /* a node has held it, so any client could have fetched it */
    uint8_t bytes[];
};

/* An entry of a hash table. */
struct fact {
    struct fact *next;
    uint64_t subject, value;
};

struct facts {
    struct fact *buckets[BUCKETS];
};

/* The most advanced clock of any node, just before a clock was set. */
struct clock_reading {
    struct clock_reading *next;
    uint64_t at_ns, wall_ms;
};

struct access_check {
    struct clock_reading *readings; /* the latest first */
    struct kept_map *maps;
    struct facts signatures; /* the admin's */
    struct facts forgeries;  /* the hashes of forged maps */
    struct facts versions;   /* a key and a version, and the record that they identify */
};

static const struct fact *fact_find(const struct facts *facts, uint64_t subject)
{
    const struct fact *fact = facts->buckets[subject % BUCKETS];
    while (fact != NULL && fact->subject != subject)
        fact = fact->next;
    return fact;
}

static void fact_add(struct facts *facts, uint64_t subject, uint64_t value)
{
    struct fact *fact = malloc(sizeof *fact);
    KHO_ASSERT(fact != NULL);
    *fact = (struct fact){facts->buckets[subject % BUCKETS], subject, value};
    facts->buckets[subject % BUCKETS] = fact;
}

static void facts_fini(struct facts *facts)
{
    for (size_t i = 0; i < BUCKETS; i++)
        for (struct fact *fact = facts->buckets[i], *next; fact != NULL; fact = next) {
            next = fact->next;
            free(fact);
        }
}

/* --- Maps ------------------------------------------------------------------------------------- */

static uint64_t signature_of(const uint8_t *map, size_t len)
{
    return kho_load64(map + len - FAKE_SIGNATURE_SIZE);
}

static int admin_sign(const struct crypto *crypto, struct crypto_bytes message,
                      uint8_t *ret_signature)
{
    const struct cluster *cluster =
        (const void *)((const char *)crypto - offsetof(struct cluster, admin));
    struct workload *w = cluster->owner;
    int status = fake_sign(crypto, message, ret_signature);
    fact_add(&w->access->signatures, kho_load64(ret_signature), 0);
    return status;
}

static struct kept_map *keep(struct workload *w, const struct map *map)
{
    for (struct kept_map *kept = w->access->maps; kept != NULL; kept = kept->next)
        if (kept->map.hash == map->hash)
            return kept;
    struct kept_map *kept = malloc(sizeof *kept + map->length);
    KHO_ASSERT(kept != NULL);
    *kept = (struct kept_map){.next = w->access->maps};
    memcpy(kept->bytes, map->bytes, map->length);
    int rc = map_decode(kept->bytes, map->length, &kept->map);
    KHO_ASSERT(rc == 0);
    w->access->maps = kept;
    w->checked.signed_maps += map->security.level != KHO_SECURITY_OFF;
    return kept;
}

static void on_map(void *owner, const struct map *map, const struct node *node)
{
    struct workload *w = owner;
    bool genuine = map->security.level != KHO_SECURITY_OFF &&
                   fact_find(&w->access->signatures, signature_of(map->bytes, map->length)) != NULL;
    if (!genuine || fact_find(&w->access->forgeries, map->hash) != NULL)
        sim_fail(w->sim, "%s adopts a map of epoch %llu that no admin has signed",
                 node != NULL ? node->name : "a client", (unsigned long long)map->epoch);
    keep(w, map)->from_node |= node != NULL;
}

void access_map_forged(struct workload *w, const struct map *map)
{
    fact_add(&w->access->forgeries, map->hash, 0);
}

const struct map *access_map_keep(struct workload *w, const struct map *map)
{
    return map != NULL ? &keep(w, map)->map : NULL;
}

const struct map *access_map_find(const struct workload *w, uint64_t hash)
{
    for (const struct kept_map *kept = w->access->maps; kept != NULL; kept = kept->next)
        if (kept->map.hash == hash)
            return &kept->map;
    return NULL;
}

const struct map *access_map_pick(const struct workload *w, struct kho_random *rng)
{
    const struct map *picked = NULL;
    uint64_t count = 0;
    for (const struct kept_map *kept = w->access->maps; kept != NULL; kept = kept->next)
        if (kept->from_node && rng_below(rng, ++count) == 0)
            picked = &kept->map;
    return picked;
}

void access_check_create(struct workload *w)
{
    struct cluster *cluster = w->cluster;
    w->access = calloc(1, sizeof *w->access);
    KHO_ASSERT(w->access != NULL);
    w->checked.secured++;
    cluster->owner = w;
    cluster->on_map = on_map;
    cluster->admin.crypto.sign = admin_sign;
    fact_add(&w->access->signatures, signature_of(cluster->map, cluster->map_len), 0);
}

void access_check_destroy(struct access_check *check)
{
    if (check == NULL)
        return;
    for (struct kept_map *kept = check->maps, *next; kept != NULL; kept = next) {
        next = kept->next;
        free(kept);
    }
    for (struct clock_reading *reading = check->readings, *next; reading != NULL; reading = next) {
        next = reading->next;
        free(reading);
    }
    facts_fini(&check->signatures);
    facts_fini(&check->forgeries);
    facts_fini(&check->versions);
    free(check);
}

/* --- Rights ----------------------------------------------------------------------------------- */

bool access_is_revoked(const struct map *map, const struct principal *principal)
{
    for (uint32_t i = 0; map != NULL && i < map->security.revocation_count; i++) {
        struct kho_revocation revocation;
        map_revocation(&map->security, i, &revocation);
        if (memcmp(revocation.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE) == 0)
            return true;
    }
    return false;
}

void access_rights_add(struct access_rights *rights, const struct map *map,
                       const struct principal *principal, const char *purpose, uint64_t time_s)
{
    if (principal->role == KHO_ROLE_NONE || principal->role == KHO_ROLE_NODE ||
        time_s > principal->not_after_s || access_is_revoked(map, principal))
        return;
    rights->connect = true;
    rights->everything |= principal->role == KHO_ROLE_ADMIN;
    if (map == NULL || principal->role != KHO_ROLE_SERVICE)
        return;
    for (uint32_t i = 0; i < map->security.grant_count; i++) {
        struct kho_grant grant;
        struct map_collection collection;
        map_grant(&map->security, i, &grant);
        bool trashed = map_find_collection(map, grant.collection, &collection) &&
                       collection.state == KHO_COLLECTION_TRASHED;
        if (trashed || grant.collection >= KHO_COUNT_OF(rights->on) || time_s >= grant.until_s ||
            strcmp(grant.service, principal->name) != 0 ||
            (purpose != NULL && strcmp(grant.purpose, purpose) != 0))
            continue;
        rights->on[grant.collection] |= grant.rights;
        if (grant.rights != KHO_RIGHT_ERASE)
            rights->on[grant.collection] |= KHO_RIGHT_READ;
    }
}

bool access_rights_cover(const struct access_rights *rights, struct access_need need)
{
    return rights->everything || (need.collection < KHO_COUNT_OF(rights->on) &&
                                  (rights->on[need.collection] & need.rights) != 0);
}

/* Returns the latest time that any node's wall clock has shown since `since_ns`. */
static uint64_t latest_clock_ms(const struct workload *w, uint64_t since_ns)
{
    uint64_t ms = 0;
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        ms = kho_max(ms, node_now(&w->cluster->nodes[i]).wall_ms);
    for (const struct clock_reading *reading = w->access->readings;
         reading != NULL && reading->at_ns >= since_ns; reading = reading->next)
        ms = kho_max(ms, reading->wall_ms);
    return ms;
}

void access_note_clocks(struct workload *w)
{
    if (w->access == NULL)
        return;
    struct clock_reading *reading = malloc(sizeof *reading);
    KHO_ASSERT(reading != NULL);
    *reading = (struct clock_reading){w->access->readings, w->sim->now_ns,
                                      latest_clock_ms(w, w->sim->now_ns)};
    w->access->readings = reading;
}

/* A node serves a request only in the request's epoch, and judges it by its own clock (R12.1). This
 * function therefore checks every map since the call's lowest epoch, at the latest time that a
 * node's clock has shown during the call. */
bool access_may_deny(const struct workload *w, uint32_t client, const struct call_result *result,
                     struct access_need need)
{
    static const struct principal plaintext;
    const struct sim_client *sim_client = &w->cluster->clients[client];
    const struct principal *principal =
        sim_client->crypto != NULL ? &sim_client->crypto->self : &plaintext;
    uint64_t first_epoch = kho_max(result->lowest_epoch, w->epoch);
    if (w->access == NULL)
        return false;
    uint64_t time_s = latest_clock_ms(w, result->begun_ns) / 1000;
    for (const struct kept_map *kept = w->access->maps; kept != NULL; kept = kept->next) {
        struct access_rights rights = {0};
        if (kept->map.epoch < first_epoch)
            continue;
        access_rights_add(&rights, &kept->map, principal, sim_client->purpose, time_s);
        if (!access_rights_cover(&rights, need))
            return true;
    }
    return false;
}

void access_check_status(struct workload *w, uint32_t client, const struct call_result *result,
                         struct access_need need, int status)
{
    if (status != KHO_EDENIED && status != KHO_ECERTREVOKED && status != KHO_ECERTEXPIRED &&
        status != KHO_EPLAINTEXT)
        return;
    w->checked.denials++;
    if (!access_may_deny(w, client, result, need))
        sim_fail(w->sim,
                 "client %u gets %s for verb %d, but has had the right %u on collection %u since "
                 "epoch %llu",
                 client, kho_error_name(status), (int)result->verb, need.rights, need.collection,
                 (unsigned long long)result->lowest_epoch);
}

/* --- Records ---------------------------------------------------------------------------------- */

static uint64_t hash_with_version(const void *bytes, size_t len, struct version version,
                                  uint64_t seed)
{
    const uint64_t parts[] = {XXH3_64bits(bytes, len), version.counter, version.writer, seed};
    return XXH3_64bits(parts, sizeof parts);
}

/* The key of an append is unknown until the append ends, so an unknown key matches any append. A
 * rewrite of a key without a record makes a tombstone without an origin. */
static bool was_written(const struct workload *w, const struct sighting *r)
{
    const struct tracked_key *tracked = workload_tracked_key(w, r->key, r->key_len);
    if (r->origin.writer == FORGER_WRITER)
        return false;
    if (r->collection > CLUSTER_COLLECTIONS || (r->tombstone && version_is_zero(r->origin)))
        return true;
    if (tracked != NULL ? tracked->in_events != (r->collection == 2) : r->collection != 2)
        return false;
    for (size_t i = w->history.count; i-- > 0;) {
        const struct history_op *op = &w->history.ops[i];
        if (op->kind != HISTORY_WRITE ||
            (tracked != NULL ? op->key != tracked->history_key : op->key < w->plan.keys))
            continue;
        if (r->tombstone ? op->value == 0
                         : op->value != 0 && kho_id_equal(&w->value_hashes[op->value], &r->hash))
            return true;
    }
    return false;
}

void access_check_record(struct workload *w, const struct sighting *r, const char *where)
{
    uint64_t subject = hash_with_version(r->key, r->key_len, r->version, r->collection);
    uint64_t value = hash_with_version(&r->hash, r->tombstone ? 0 : sizeof r->hash, r->origin, 0);
    const struct fact *known = fact_find(&w->access->versions, subject);
    if (known != NULL ? known->value == value : was_written(w, r)) {
        if (known == NULL)
            fact_add(&w->access->versions, subject, value);
        return;
    }
    const struct tracked_key *tracked = workload_tracked_key(w, r->key, r->key_len);
    sim_fail(w->sim, "%s, key %d version %llu.%u has a record that %s", where,
             tracked != NULL ? (int)tracked->history_key : -1,
             (unsigned long long)r->version.counter, r->version.writer,
             known != NULL ? "differs from another one with that version"
                           : "no writer has written");
}

void access_check_disks(struct workload *w, const struct medium_view *view)
{
    for (uint32_t n = 0; n < VNET_NODES_MAX * NODE_SHARDS_MAX; n++) {
        const struct medium_scan *scan = &view->scans[n / NODE_SHARDS_MAX][n % NODE_SHARDS_MAX];
        for (size_t i = 0; i < scan->count && !w->sim->failed; i++) {
            const struct medium_record *r = &scan->records[i];
            const struct sighting sighting = {.collection = r->collection,
                                              .key = scan->keys + r->key_offset,
                                              .key_len = r->key_len,
                                              .version = r->version,
                                              .origin = r->origin,
                                              .tombstone = r->tombstone,
                                              .hash = r->hash};
            access_check_record(w, &sighting, "on a disk");
        }
    }
}
