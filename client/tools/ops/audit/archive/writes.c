/* writes.c: see writes.h.
 *
 * The volumes are read from the last one backwards, up to one that began before the period. A
 * shard's log has a gap before a block with flaws, and after the time up to which it is collected.
 * A note that the collection's auditing was turned off or on makes the time before it a gap.
 * After the period, that applies only if auditing may have been off when the period ended. */
#include "client/tools/ops/audit/archive/writes.h"

#include <unistd.h>

#include <internal/base/clock.h>
#include <internal/proto/wire.h>

#include "client/tools/ops/audit/archive/access.h"
#include "client/tools/ops/audit/archive/chain.h"
#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/topology.h"

enum { COLLECTOR_WAIT_MS = 10000, COLLECTOR_POLL_US = 200000 };

/* The gaps of a zone, or of a node that counts as a zone of its own. */
struct zone_gaps {
    char *name;
    struct period *periods;
    size_t count;
};

/* A shard's first note about the collection after the period. */
struct next_note {
    uint64_t time_ms; /* 0 if there is none */
    bool turns_off;   /* so auditing was on until then */
};

/* --- Gaps ------------------------------------------------------------------------------------- */

static void gaps_clear(struct writes *writes)
{
    for (size_t i = 0; i < writes->zone_count; i++) {
        free(writes->zones[i].name);
        free(writes->zones[i].periods);
    }
    free(writes->zones);
    writes->zones = NULL;
    writes->zone_count = 0;
}

/* Returns one of the zone's gaps that overlaps `period`, or NULL. */
static struct period *gap_find(const struct zone_gaps *zone, struct period period)
{
    for (size_t i = 0; i < zone->count; i++)
        if (zone->periods[i].from_ms <= period.until_ms &&
            period.from_ms <= zone->periods[i].until_ms)
            return &zone->periods[i];
    return NULL;
}

static void gap_add(struct writes *writes, const char *node, struct period gap)
{
    struct kho_map_node found;
    if (gap.until_ms < writes->period.from_ms)
        return;

    /* A zone has at most one replica of a key if there are enough zones, so all its gaps count as
     * one. Otherwise, each node counts as a zone. */
    bool zoned = topology_find(writes->client, node, &found) && found.zone[0] != '\0' &&
                 topology_zone_count(writes->client) >= writes->collection->replicas;
    char *name = zoned ? ops_format("zone %s", found.zone) : ops_format("node %s", node);
    size_t at = 0;
    while (at < writes->zone_count && strcmp(writes->zones[at].name, name) != 0)
        at++;
    if (at == writes->zone_count)
        ARRAY_PUSH(writes->zones, writes->zone_count)->name = name;
    else
        free(name);

    struct zone_gaps *zone = &writes->zones[at];
    struct period *known = gap_find(zone, gap);
    if (known != NULL)
        *known = (struct period){kho_min(known->from_ms, gap.from_ms),
                                 kho_max(known->until_ms, gap.until_ms)};
    else
        *ARRAY_PUSH(zone->periods, zone->count) = gap;
}

/* Returns the number of zones with a gap in the period, or SIZE_MAX if a volume of it is lost. */
static size_t zones_with_gaps(const struct writes *writes, struct period period)
{
    size_t count = 0;
    for (size_t i = 0; i < writes->zone_count; i++)
        count += gap_find(&writes->zones[i], period) != NULL;
    return period.from_ms <= writes->lost_until_ms ? SIZE_MAX : count;
}

bool writes_are_gapless(const struct writes *writes, struct period period)
{
    return zones_with_gaps(writes, period) == 0;
}

bool writes_are_complete(const struct writes *writes, struct period period)
{
    return zones_with_gaps(writes, period) <= writes->collection->replicas / 2;
}

/* Reads the head again, and starts the gaps with the entries that were not collected. */
static int head_read(struct writes *writes)
{
    writes_fini(writes);
    writes->head = (struct checkpoint){0};
    int rc = archive_read_head(writes->dir, NULL, &writes->head, NULL);
    for (uint32_t i = 0; i < writes->head.chain_count; i++) {
        const struct chain *chain = &writes->head.chains[i];
        uint64_t seen_ms = kho_max(chain->time_ms, chain->collected_ms);
        gap_add(writes, chain->node,
                (struct period){chain->collected_ms, chain->departed ? seen_ms : UINT64_MAX});
    }
    return rc;
}

/* Returns true if auditing is off in the latest map, or in the one of the period's end. */
static bool maps_show_unaudited(const struct writes *writes, const struct maps *maps)
{
    const struct period end = {writes->period.until_ms, writes->period.until_ms};

    for (size_t i = 0; i < maps->unaudited_count; i++) {
        const struct unaudited_period *off = &maps->unaudited[i];
        if (off->collection == writes->collection->id &&
            (off->until_ms == UINT64_MAX ||
             periods_overlap((struct period){off->from_ms, off->until_ms}, end)))
            return true;
    }
    return false;
}

int writes_open(struct writes *writes, const uint8_t cluster[16], struct ops_error *error)
{
    struct maps maps = {0};
    int rc;

    /* If the period has only just ended, the collector may still be fetching its last blocks. */
    while ((rc = head_read(writes)) == 0 && !writes_are_complete(writes, writes->period) &&
           wall_clock_ms() < writes->period.until_ms + COLLECTOR_WAIT_MS)
        usleep(COLLECTOR_POLL_US);

    /* The entries have only hashes of the keys, so writes_key_tag() needs the collection's
     * scheme. */
    if (rc == 0)
        rc = archive_read_maps(writes->dir, &writes->head, NULL, &maps);
    for (size_t i = 0; i < maps.collection_count; i++)
        if (maps.collections[i].scheme.collection == writes->collection->id)
            writes->scheme = maps.collections[i].scheme;
    writes->unaudited = maps_show_unaudited(writes, &maps);
    maps_fini(&maps);
    if (rc != 0)
        return ops_fail(error, rc, "cannot read the audit archive %s: %s; see 'kho audit verify'",
                        writes->dir, kho_strerror(rc));

    if (writes->scheme.collection == 0 ||
        memcmp(writes->head.cluster.bytes, cluster, sizeof writes->head.cluster.bytes) != 0)
        return ops_fail(error, OPS_EFOREIGN,
                        "the audit archive %s does not know this cluster's collection %s; name "
                        "the right archive, or bring it up to date",
                        writes->dir, writes->collection->name);
    return 0;
}

void writes_fini(struct writes *writes)
{
    gaps_clear(writes);
    checkpoint_fini(&writes->head);
}

/* --- Notes ------------------------------------------------------------------------------------ */

/* Only the text tells the notes apart (audit_log.c). A shard that starts while auditing is off
 * writes "is off" instead, which says nothing about the time before. */
static bool note_turns_off(const struct audit_entry *note)
{
    static const char ending[] = "' was turned off";
    size_t len = sizeof ending - 1;

    return note->body_len >= len && memcmp(note->body + note->body_len - len, ending, len) == 0;
}

/* A note says that auditing was turned off or on, so earlier writes may not be logged. A note after
 * the period makes only its own instant a gap here, and leaves the rest to unaudited_gaps_add(). */
static void note_read(struct writes *writes, const struct item *item,
                      const struct audit_entry *note)
{
    const struct chain *chain = checkpoint_find(&writes->head, &item->incarnation, item->shard);
    uint64_t time_ms = item_time_ms(item, note->after_ms);
    bool follows = chain != NULL && time_ms > writes->period.until_ms;

    gap_add(writes, chain != NULL ? chain->node : "?",
            (struct period){follows ? time_ms : 0, time_ms});
    if (!follows)
        return;

    struct next_note *next = &writes->next_notes[chain - writes->head.chains];
    if (next->time_ms == 0 || time_ms < next->time_ms)
        *next = (struct next_note){time_ms, note_turns_off(note)};
}

/* Adds a gap for each shard whose auditing may have been off when the period ended. The note that
 * turned it off can be of any age, so the next note decides. The maps decide only if there is none,
 * because the collector may have missed some of them. */
static void unaudited_gaps_add(struct writes *writes)
{
    for (uint32_t i = 0; i < writes->head.chain_count; i++) {
        const struct chain *chain = &writes->head.chains[i];
        const struct next_note *next = &writes->next_notes[i];
        uint64_t seen_ms = kho_max(chain->time_ms, chain->collected_ms);

        if (next->time_ms != 0 && !next->turns_off)
            gap_add(writes, chain->node, (struct period){0, next->time_ms});
        else if (next->time_ms == 0 && writes->unaudited)
            gap_add(writes, chain->node, (struct period){0, seen_ms});
    }
}

/* --- Entries ---------------------------------------------------------------------------------- */

static struct key_tag tag_of(uint32_t partition, struct key_fingerprint fingerprint)
{
    return (struct key_tag){fingerprint.high, (uint64_t)partition << 8 | fingerprint.low};
}

struct key_tag writes_key_tag(const struct writes *writes, const void *key, size_t key_len)
{
    struct key_hash hash;
    uint32_t partition = key_locate(&writes->scheme, key, key_len, &hash);
    return tag_of(partition, key_fingerprint(hash));
}

static bool actor_is(const struct audit_entry *entry, const char *text)
{
    return kho_bytes_equal(entry->actor, entry->actor_len, text, strlen(text));
}

/* Passes the entry's successful writes to `visit`. `write` has the entry's time and client. */
static void entry_read(const struct audit_entry *entry, struct logged_write write,
                       logged_write_fn visit, void *arg)
{
    write.deletes = entry->action == AUDIT_ACTION_DELETE;
    write.actor = entry->actor;
    write.actor_len = entry->actor_len;
    write.by_sweep = actor_is(entry, KHO_ACTOR_SWEEP);
    write.by_expiry = actor_is(entry, KHO_ACTOR_EXPIRY);

    for (uint32_t at = 0; at < entry->body_len; at += audit_key_stride(entry->action)) {
        const struct audit_key key = audit_key_decode(entry->body + at);
        const uint8_t *ballot = entry->body + at + AUDIT_KEY_SIZE;
        write.key = tag_of(key.partition, key.fingerprint);
        write.ballot = (struct kho_version){kho_load64(ballot), kho_load32(ballot + 8)};
        write.kind = entry->action == AUDIT_ACTION_COPY ? LOGGED_REWRITE : LOGGED_NEW;
        if ((entry->flags & AUDIT_ENTRY_AGAIN) != 0) /* a rewrite has an odd writer id (R8) */
            write.kind = write.ballot.writer % 2 == 1 ? LOGGED_REWRITE : LOGGED_OLD_ORIGIN;
        if (key.outcome == AUDIT_OK)
            visit(&write, arg);
    }
}

/* Passes the block's writes to `visit`, and notes the gaps that it reveals. The entries of a forged
 * block are ignored. */
static void item_read(struct writes *writes, const struct item *item, logged_write_fn visit,
                      void *arg)
{
    const uint8_t *clients[AUDIT_BLOCK_MAX / AUDIT_CLIENT_SIZE];
    const struct gap gap = gap_of(&writes->head, item);
    struct audit_entry entry;
    uint32_t offset = AUDIT_HEADER, client_count = 0;
    if (item->flaws != 0)
        gap_add(writes, gap.node, (struct period){gap.from_ms, gap.until_ms});

    while ((item->flaws & FLAW_FORGED) == 0 &&
           audit_entry_next(item->block, &item->header, &offset, &entry) > 0) {
        struct logged_write write = {.time_ms = item_time_ms(item, entry.after_ms)};
        if (entry.kind == AUDIT_CLIENT)
            clients[client_count++] = entry.body;
        if (entry.collection != writes->collection->id)
            continue;

        if (entry.action == AUDIT_ACTION_NOTE)
            note_read(writes, item, &entry);

        /* An object changes only with its head, so the records of its uploads are left out. */
        if (entry.kind != AUDIT_KEYS || !action_stores(entry.action) ||
            (entry.flags & (AUDIT_ENTRY_CHUNK | AUDIT_ENTRY_UPLOAD)) != 0)
            continue;
        if (entry.client < client_count)
            audit_client_decode(clients[entry.client], &write.client);
        entry_read(&entry, write, visit, arg);
    }
}

/* --- Volumes ---------------------------------------------------------------------------------- */

void writes_read(struct writes *writes, logged_write_fn visit, void *arg)
{
    const struct checkpoint *head = &writes->head;
    struct checkpoint end = *head; /* the one that has ended the volume; its chains are not used */
    bool intact = true;
    writes->lost_until_ms = head->expired_ms;
    writes->next_notes =
        abort_if_null(calloc(kho_max(head->chain_count, 1), sizeof *writes->next_notes));

    /* Go back until a volume has ended before the period. Its time is the collector's, whereas the
     * entries have the nodes' time, so allow for the skew. */
    for (uint32_t number = head->volume;
         intact && number >= head->first_volume &&
         end.time_ms + KHO_CLOCK_SKEW_MAX_MS >= writes->period.from_ms;
         number--) {
        struct crypto_bytes volume;
        struct checkpoint start = {0};
        struct item item;

        intact = archive_map_volume(writes->dir, head, NULL, number, VOLUME_MAX, &volume) == 0 &&
                 volume.len == end.length && checkpoint_decode(volume, &start) == 0;
        size_t offset = intact ? checkpoint_size(volume) : volume.len;
        for (; offset < volume.len && item_decode(volume, offset, &item);
             offset += item_size(&item))
            item_read(writes, &item, visit, arg);

        /* Any write up to the end of a damaged volume may be missing, so earlier volumes are
         * useless. */
        intact &= offset == volume.len && file_read_status(volume) == 0;
        if (!intact)
            writes->lost_until_ms = end.time_ms + KHO_CLOCK_SKEW_MAX_MS;
        end = start;
        checkpoint_fini(&start);
        file_unmap(&volume);
    }

    unaudited_gaps_add(writes);
    free(writes->next_notes);
    writes->next_notes = NULL;
}
