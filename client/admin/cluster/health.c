/* health.c: implements CLIENT_HEALTH. It extends the status call (status.h), turns each shard's
 * statistics into abilities, and lets placement/availability.c apply the quorum rules to them.
 *
 * The statistics do not say which partitions are damaged. A shard that reports damage markers
 * therefore gets a damage query with two steps. DIGEST names the partitions that have a marker.
 * PROBE then shows in which of them the shard responds "unknown", because a replica that has lost
 * only values still votes (R2). Until that query succeeds, the shard votes in no partition.
 *
 * The call fails like the status call, and also if a node to stop is not in the map. */
#include "client/admin/cluster/health.h"

#include <internal/base/address.h>
#include <internal/base/quantities.h>

#include <internal/proto/map_signature.h>

#include "client/admin/cluster/status.h"
#include "client/admin/placement/availability.h"
#include "client/admin/placement/domain.h"

enum {
    DAMAGE_PROBES_MAX = 512, /* partitions per PROBE request */
    /* A shard refuses a damage query while its map is outdated, which is normal for a moment during
     * a map change. The query is then repeated this many times, with this pause. */
    DAMAGE_RETRIES_MAX = 5,
    DAMAGE_PAUSE_MS = 100
};

enum damage_phase { DAMAGE_RUNNING, DAMAGE_PAUSED, DAMAGE_FAILED, DAMAGE_KNOWN };

struct damage_query {
    struct health *health;
    const struct status_query *shard;
    struct request request;
    enum damage_phase phase;
    uint32_t retries;
    bool malformed;
    uint32_t next_partition; /* the partitions below this one have been probed */
    uint32_t probes_answered;
    uint16_t probed[DAMAGE_PROBES_MAX]; /* the partitions of the PROBE in flight */
    uint8_t marked[KHO_PARTITIONS_MAX / 8], unknown[KHO_PARTITIONS_MAX / 8];
    uint8_t body[DAMAGE_PROBES_MAX * WIRE_PROBE_REQUEST];
};

struct health {
    struct status status;
    uint32_t patience_ms; /* see struct kho_health_options */
    bool map_refused;     /* nodes would reject the signer or the time of our map (R10) */
    /* When to stop waiting for slow shards. It is CLIENT_NEVER until the shards that have responded
     * can serve every partition. */
    uint64_t patience_end_ns;
    uint64_t retry_ns;   /* when the paused damage queries start again, or CLIENT_NEVER */
    uint32_t collection; /* the collection with the most replicas, or KHO_ALL if none exists */
    /* These two arrays are parallel to status.shard_queries. */
    struct damage_query **damage;
    struct availability_shard *shards;
    uint32_t damage_unfinished; /* damage queries that are running or paused */
    /* These four arrays are parallel to the nodes of the map. */
    struct availability_node *nodes;
    struct map_node *entries;
    struct domain *domains;
    struct kho_node_health *node_health;
    uint8_t unavailable[KHO_PARTITIONS_MAX / 8];
    char stopping[];
};

static struct health *health_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct health, status.base);
}

/* --- Abilities -------------------------------------------------------------------------------- */

/* Returns true if the shard has damage markers, not counting the one that a suspect shard has. */
static bool needs_damage_query(const struct status_query *shard)
{
    return shard->served && shard->stats[STAT_damage_markers] > shard->stats[STAT_suspect];
}

/* Returns what a shard can do, apart from the effects of damage to single partitions. An outdated
 * map normally does not matter, because clients send the shard the current one. It does matter if
 * nodes refuse that map, or if the shard has long been behind and its disk cannot store it. */
static unsigned shard_abilities(const struct status_query *shard, const struct map *map,
                                bool map_refused)
{
    const uint64_t *stats = shard->stats;
    unsigned lacks = 0;
    bool bad_disk =
        stats[STAT_disk_stalled_ms] != 0 || stats[STAT_readonly] != 0 || stats[STAT_disk_full] != 0;

    /* Even a request that needs no data waits for the audit log, if its disk is stalled (R13.3). */
    bool secured = map->security.level != KHO_SECURITY_OFF;
    bool cannot_audit =
        stats[STAT_audit_full] != 0 || (secured && stats[STAT_disk_stalled_ms] != 0);
    bool cannot_store_map = stats[STAT_epochs_behind] != 0 && bad_disk;
    bool stays_behind = stats[STAT_epoch] < map->epoch && (map_refused || cannot_store_map);
    if (!shard->served || cannot_audit || stays_behind)
        return 0;

    /* A suspect shard may have lost the end of its log, so its responses are no votes (R3). */
    if (stats[STAT_suspect] != 0)
        lacks |= ABILITY_VOTE | ABILITY_INTACT;
    if (stats[STAT_disk_stalled_ms] != 0)
        lacks |= ABILITY_SUPPLY | ABILITY_WRITE;
    if (stats[STAT_readonly] != 0 || stats[STAT_disk_full] != 0 || stats[STAT_memory_full] != 0 ||
        stats[STAT_writes_stalled_ms] != 0 || stats[STAT_disk_low] != 0)
        lacks |= ABILITY_WRITE;

    /* Another program has removed or changed files that the shard would need at its next start. */
    if (stats[STAT_files_lost] != 0)
        lacks |= ABILITY_RESTART;

    /* To promise a ballot, a shard must write a small record (the promise mark) to its disk. A disk
     * that is too full for data can still store it, unless it has no free space at all. */
    if (stats[STAT_disk_stalled_ms] != 0 || stats[STAT_readonly] != 0 ||
        (stats[STAT_disk_full] != 0 && stats[STAT_disk_free] == 0))
        lacks |= ABILITY_PROMISE;
    return ABILITY_ALL & ~lacks;
}

/* Returns true if the shard refuses puts only to keep its reserves, and says so to writers (R4). */
static bool shard_is_full(const uint64_t *stats, unsigned abilities)
{
    return (stats[STAT_disk_low] != 0 || stats[STAT_memory_full] != 0) &&
           stats[STAT_disk_full] == 0 && (abilities & ABILITY_PROMISE) != 0;
}

static void health_update_shards(const struct client *client, struct health *health)
{
    const struct status *status = &health->status;
    for (uint32_t i = 0; i < status->shard_query_count; i++) {
        const struct status_query *query = &status->shard_queries[i];
        const struct damage_query *damage = health->damage[i];
        /* A node with a slow clock still takes writes, but may refuse a signed map (R10.2). */
        uint64_t behind_s = status->results[query->node].stats[STAT_clock_behind_ms] / 1000;
        bool map_refused =
            health->map_refused || (map_is_signed(&client->map) && behind_s > MAP_TIME_AHEAD_S);
        unsigned abilities = shard_abilities(query, &client->map, map_refused);

        /* Until the damaged partitions are known, the shard counts as unable to vote in any. */
        bool known = damage != NULL && damage->phase == DAMAGE_KNOWN;
        if (needs_damage_query(query) && !known)
            abilities &= ~(unsigned)(ABILITY_RESPOND | ABILITY_INTACT);
        health->shards[i] =
            (struct availability_shard){.abilities = (uint8_t)abilities,
                                        .full = shard_is_full(query->stats, abilities),
                                        .marked = known ? damage->marked : NULL,
                                        .unknown = known ? damage->unknown : NULL};
    }
}

/* Returns true if the node responded and has none of the conditions of node/doc/monitoring.md. */
static bool node_is_healthy(const struct kho_node_status *node)
{
    static const enum wire_stat conditions[] = {
        STAT_disk_stalled_ms,    STAT_suspect,       STAT_readonly,        STAT_damage_markers,
        STAT_disk_full,          STAT_memory_full,   STAT_disk_low,        STAT_writes_stalled_ms,
        STAT_clients_refused_ms, STAT_epochs_behind, STAT_clock_behind_ms, STAT_clock_ahead_ms,
        STAT_audit_full,         STAT_files_lost};
    for (uint32_t i = 0; i < KHO_COUNT_OF(conditions); i++)
        if (node->stats[conditions[i]] != 0)
            return false;
    return node->status == 0 && !node->map_conflict;
}

/* Ends the call if nothing remains to wait for, and otherwise sets its timer. */
static void health_advance(struct client *client, struct health *health, struct kho_now now)
{
    struct status *status = &health->status;
    /* A new map has ended the requests. health_map_changed() will start the call again. */
    if (health->status.map_hash != client->map.hash)
        return;

    if ((status->waiting == 0 && health->damage_unfinished == 0) ||
        now.mono_ns >= health->patience_end_ns) {
        admin_call_end(client, &status->base, 0, now);
        return;
    }

    /* The wait for slow shards is limited only once the others can serve every partition. Otherwise
     * a slow shard could make the cluster look unavailable. */
    if (health->patience_ms != 0 && health->patience_end_ns == CLIENT_NEVER) {
        health_update_shards(client, health);
        if (availability_complete(&client->map, health->nodes))
            health->patience_end_ns = now.mono_ns + (uint64_t)health->patience_ms * MS_NS;
    }
    admin_call_retry(client, &status->base, kho_min(health->patience_end_ns, health->retry_ns));
}

/* --- Damage queries --------------------------------------------------------------------------- */

/* Handles both responses of a damage query. DIGEST shows which partitions have a marker, and PROBE
 * in which of those the shard still votes. */
static void damage_frame(struct client *client, struct request *request,
                         const struct wire_header *header, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct damage_query *query = request->owner;
    bool digest = request->type == WIRE_DIGEST;
    size_t entry_size = digest ? WIRE_DIGEST_ENTRY : WIRE_PROBE_RESPONSE;
    (void)now;

    /* The responses to probes name no partition. They come in the order of `probed`, so there must
     * be no more than were sent. */
    query->malformed |= len != header->count * entry_size ||
                        (!digest && header->count > request->count - query->probes_answered);

    for (uint32_t i = 0; !query->malformed && i < header->count; i++, body += entry_size) {
        if (digest) {
            struct wire_digest_entry entry;
            wire_digest_entry_decode(body, &entry);
            query->malformed = entry.partition >= client->map.partitions;
            if (!query->malformed && entry.marker != 0)
                query->marked[entry.partition / 8] |= (uint8_t)(1u << entry.partition % 8);
        } else {
            struct wire_probe_response response;
            uint32_t partition = query->probed[query->probes_answered++];
            wire_probe_response_decode(body, &response);
            if (response.state != WIRE_UNKNOWN && response.state != WIRE_DENIED)
                query->unknown[partition / 8] &= (uint8_t)~(1u << partition % 8);
        }
    }
}

static void damage_ended(struct client *client, struct request *request, int code,
                         struct kho_now now);

static int damage_send(struct client *client, struct damage_query *query, uint8_t type,
                       uint32_t count, uint32_t body_len, struct kho_now now)
{
    query->phase = DAMAGE_RUNNING;
    query->probes_answered = 0;
    query->request = (struct request){
        .type = type,
        .count = (uint16_t)count,
        .body = query->body,
        .body_len = body_len,
        .deadline_ns = query->health->status.base.call.deadline_ns,
        .frame = damage_frame,
        .end = damage_ended,
        .owner = query,
    };
    return request_send(client, &query->request, query->shard->node, query->shard->shard, now);
}

/* Asks the shard which partitions have a damage marker. It requests the digests of only one
 * collection, which keeps the response small and still reports every marked partition. */
static int damage_send_digest(struct client *client, struct damage_query *query, struct kho_now now)
{
    memset(query->marked, 0, sizeof query->marked);
    query->next_partition = 0;
    kho_store32(query->body, query->health->collection);
    kho_store32(query->body + 4, 0);
    kho_store32(query->body + 8, client->map.partitions);
    kho_store32(query->body + 12, 0);
    return damage_send(client, query, WIRE_DIGEST, 1, WIRE_DIGEST_REQUEST, now);
}

/* Encodes probes for the next partitions that have a damage marker, and returns their number. The
 * key hash is zero, so that a client with the monitor role may send them too. If the cluster has no
 * collection, nothing can be probed, and all those partitions count as unknown. */
static uint32_t damage_encode_probes(const struct client *client, struct damage_query *query)
{
    uint32_t count = 0, collection = query->health->collection;
    while (collection != KHO_ALL && count < DAMAGE_PROBES_MAX &&
           query->next_partition < client->map.partitions) {
        uint32_t partition = query->next_partition++;
        if ((query->marked[partition / 8] >> partition % 8 & 1) == 0)
            continue;
        struct wire_probe_request probe = {.collection = collection, .partition = partition};
        wire_probe_request_encode(&probe, query->body + (size_t)count * WIRE_PROBE_REQUEST);
        query->probed[count++] = (uint16_t)partition;
    }
    return count;
}

static void damage_ended(struct client *client, struct request *request, int code,
                         struct kho_now now)
{
    struct damage_query *query = request->owner;
    struct health *health = query->health;
    bool succeeded = code == 0 && !query->malformed;

    /* A marked partition counts as unknown until a probe shows that the shard still votes there. */
    if (succeeded && request->type == WIRE_DIGEST)
        memcpy(query->unknown, query->marked, sizeof query->unknown);

    uint32_t count = succeeded ? damage_encode_probes(client, query) : 0;
    if (count > 0) {
        int rc = damage_send(client, query, WIRE_PROBE, count, count * WIRE_PROBE_REQUEST, now);
        if (rc != 0)
            admin_call_end(client, &health->status.base, rc, now);
        return;
    }

    /* A shard in another epoch is asked again after a pause, in which the newer map can spread. */
    if ((code == KHO_EBEHIND || code == KHO_EEPOCHOLD) && query->retries++ < DAMAGE_RETRIES_MAX) {
        query->phase = DAMAGE_PAUSED;
        health->retry_ns = kho_min(health->retry_ns, now.mono_ns + DAMAGE_PAUSE_MS * MS_NS);
    } else {
        query->phase = succeeded ? DAMAGE_KNOWN : DAMAGE_FAILED;
        health->damage_unfinished--;
    }
    health_advance(client, health, now);
}

static int damage_start(struct client *client, struct health *health,
                        const struct status_query *shard, struct kho_now now)
{
    struct damage_query *query = client_allocate_zeroed(client, sizeof *query);
    if (query == NULL)
        return -ENOMEM;
    query->health = health;
    query->shard = shard;
    health->damage[shard - health->status.shard_queries] = query;
    health->damage_unfinished++;
    return damage_send_digest(client, query, now);
}

/* Restarts the paused queries if their pause is over. Returns 0 or -ENOMEM. */
static int damage_resume(struct client *client, struct health *health, struct kho_now now)
{
    int rc = 0;
    if (now.mono_ns < health->retry_ns)
        return 0;
    health->retry_ns = CLIENT_NEVER;
    for (uint32_t i = 0; rc == 0 && i < health->status.shard_query_count; i++)
        if (health->damage[i] != NULL && health->damage[i]->phase == DAMAGE_PAUSED)
            rc = damage_send_digest(client, health->damage[i], now);
    return rc;
}

/* --- The call --------------------------------------------------------------------------------- */

static void health_shard_ended(struct client *client, struct status_query *shard,
                               struct kho_now now)
{
    struct health *health = health_of(&shard->status->base);
    int rc = needs_damage_query(shard) ? damage_start(client, health, shard, now) : 0;
    if (rc != 0)
        admin_call_end(client, &health->status.base, rc, now);
    else
        health_advance(client, health, now);
}

static uint32_t widest_collection(const struct map *map)
{
    uint32_t id = KHO_ALL, replicas = 0;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        if (collection.replicas > replicas) {
            replicas = collection.replicas;
            id = collection.id;
        }
    }
    return id;
}

/* Marks the nodes in health->stopping. Returns 0, or -ENOENT if a name is not in the map. */
static int health_mark_stopping(struct health *health)
{
    const struct status *status = &health->status;
    for (const char *name = health->stopping; *name != '\0';) {
        size_t len = strcspn(name, ",");
        uint32_t i = 0;
        while (i < status->node_count && (strlen(status->results[i].name) != len ||
                                          memcmp(status->results[i].name, name, len) != 0))
            i++;
        if (i == status->node_count)
            return -ENOENT;
        health->nodes[i].stopping = true;
        name += len + (name[len] == ',');
    }
    return 0;
}

static int health_begin(struct client *client, struct health *health, struct kho_now now)
{
    struct status *status = &health->status;
    int rc = status_request_all(client, status, now);
    if (rc != 0)
        return rc;

    uint32_t shard_count = status->shard_query_count, node_count = status->node_count;
    health->damage = client_allocate_zeroed(client, shard_count * sizeof(struct damage_query *));
    health->shards = client_allocate_zeroed(client, shard_count * sizeof *health->shards);
    health->nodes = client_allocate_zeroed(client, node_count * sizeof *health->nodes);
    health->node_health = client_allocate_zeroed(client, node_count * sizeof *health->node_health);
    health->entries = client_allocate(client, node_count * sizeof *health->entries);
    health->domains = client_allocate(client, node_count * sizeof *health->domains);
    if (health->damage == NULL || health->shards == NULL || health->nodes == NULL ||
        health->entries == NULL || health->domains == NULL || health->node_health == NULL)
        return -ENOMEM;

    /* A node's queries are adjacent, so its shards are a slice of `shards`. */
    for (uint32_t i = 0; i < shard_count; i++) {
        uint32_t index = status->shard_queries[i].node;
        struct availability_node *node = &health->nodes[index];
        if (node->shard_count++ == 0)
            node->shards = &health->shards[i];
    }
    health->patience_end_ns = health->retry_ns = CLIENT_NEVER;

    /* Judge our map as a node would. If the nodes refuse it, those that are behind cannot catch
     * up. */
    struct map_judgement judgement;
    if (client->crypto != NULL)
        rc = map_may_follow(client->crypto, NULL, &client->map, now.wall_ms / 1000, &judgement);
    health->map_refused = rc != 0;

    /* A damage query asks about one collection, so it takes the one with the most replicas. */
    health->collection = widest_collection(&client->map);
    return rc == -ENOMEM ? rc : health_mark_stopping(health);
}

/* Starts or resumes the queries: at first, after a new map, and on health_advance()'s timer. */
static void health_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct health *health = health_of(base);
    int rc = health->nodes == NULL ? health_begin(client, health, now)
                                   : damage_resume(client, health, now);
    if (rc != 0)
        admin_call_end(client, base, rc, now);
    else
        health_advance(client, health, now);
}

/* Frees the state of the queries. `node_health` is part of the result, and stays. The pointers are
 * cleared, because this may run again, and a new map starts the call afresh. */
static void health_stop(struct client *client, struct admin_call *base)
{
    struct health *health = health_of(base);
    for (uint32_t i = 0; health->damage != NULL && i < health->status.shard_query_count; i++) {
        if (health->damage[i] != NULL)
            request_drop(client, &health->damage[i]->request);
        client_release(client, health->damage[i]);
    }

    client_release(client, health->damage);
    client_release(client, health->shards);
    client_release(client, health->nodes);
    client_release(client, health->entries);
    client_release(client, health->domains);

    health->damage = NULL;
    health->shards = NULL;
    health->nodes = NULL;
    health->entries = NULL;
    health->domains = NULL;
    health->damage_unfinished = 0;
    status_stop(client, base);
}

static void health_free_result(struct client *client, struct admin_call *base)
{
    struct health *health = health_of(base);
    health_stop(client, base);
    client_release(client, health->node_health);
    health->node_health = NULL;
    status_free_result(client, base);
}

/* Computes the availability, with the machines that the nodes report now. */
static void health_compute(struct client *client, struct health *health,
                           struct kho_health_report *report)
{
    uint32_t count = health->status.node_count;
    struct map_node *entries = health->entries;
    for (uint32_t i = 0; i < count; i++) {
        map_node(&client->map, i, &entries[i]);
        routing_update_machine(client, &entries[i]);
    }
    bool one_machine = domains_find(entries, count, health->domains);
    for (uint32_t i = 0; i < count; i++) {
        health->nodes[i].machine = health->domains[i].machine;
        health->nodes[i].zone = health->domains[i].zone;
    }

    availability_compute(&client->map, health->nodes, report, health->node_health,
                         health->unavailable);

    /* Only the nodes that can be given partitions count, so a draining one does not. */
    bool machine_seen[KHO_MAP_NODES_MAX] = {false}, zone_seen[KHO_MAP_NODES_MAX] = {false};
    for (uint32_t i = 0; i < count; i++) {
        const struct domain *domain = &health->domains[i];
        if (entries[i].state != MAP_NODE_UP && entries[i].state != MAP_NODE_JOINING)
            continue;
        report->machines += !machine_seen[domain->machine];
        report->zones += !zone_seen[domain->zone];
        machine_seen[domain->machine] = zone_seen[domain->zone] = true;
    }

    /* On a single machine, domains_find() has counted each node or host address as a machine, which
     * must be corrected. Only a trial cluster, which uses loopback, keeps its tolerance of zone
     * failures. */
    report->one_machine = one_machine;
    if (one_machine) {
        report->machines = 1;
        report->machine_failures_tolerated = 0;
        if (address_scope(entries[0].address) != ADDRESS_LOOPBACK)
            report->zone_failures_tolerated = 0;
    } else if (report->partitions_sharing_machine > 0) {
        /* The failure of that one machine would take several replicas of a partition. */
        report->verdict = KHO_DEGRADED;
    }
}

static void health_finish(struct client *client, struct admin_call *base, int code,
                          struct kho_now now)
{
    struct health *health = health_of(base);
    struct kho_health_report *report = &base->call.done.health;
    if (code != 0)
        return;
    status_finish(client, base, code, now);
    health_update_shards(client, health);
    health_compute(client, health, report);
    report->node_count = health->status.node_count;
    report->nodes = health->status.results;
    report->node_health = health->node_health;

    for (size_t i = 0; i < report->node_count; i++)
        if (!node_is_healthy(&report->nodes[i]))
            report->verdict = KHO_DEGRADED;
    if (report->partitions_unavailable > 0)
        report->verdict = KHO_UNAVAILABLE;
}

/* If the requests have been sent, the call succeeds at its deadline with the responses so far. */
static int health_timeout_status(struct admin_call *base, int code)
{
    return health_of(base)->nodes != NULL ? 0 : code;
}

static void health_map_changed(struct client *client, struct admin_call *base, struct kho_now now)
{
    health_free_result(client, base);
    admin_call_retry(client, base, now.mono_ns);
}

static const struct admin_kind health_kind = {
    .start = health_start,
    .stop = health_stop,
    .finish = health_finish,
    .timeout_status = health_timeout_status,
    .map_changed = health_map_changed,
    .free_result = health_free_result,
};

int client_health(struct client *client, const struct kho_health_options *options,
                  uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call)
{
    const char *stopping = options != NULL && options->stopping != NULL ? options->stopping : "";
    size_t size = strlen(stopping) + 1;
    struct health *health = client_allocate_zeroed(client, sizeof *health + size);
    if (health == NULL)
        return -ENOMEM;
    memcpy(health->stopping, stopping, size);
    health->patience_ms = options != NULL ? options->patience_ms : 0;
    health->status.shard_ended = health_shard_ended;
    return admin_call_submit(client, &health->status.base, &health_kind, CLIENT_HEALTH, deadline_ms,
                             context, now, ret_call);
}
