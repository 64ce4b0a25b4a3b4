/* access.c: decides which entries belong to one access (access.h).
 *
 * A request has no id that is the same on all nodes, so entries are matched by their client, their
 * key and their time. A get logs a read on one replica and probes (lookups of the version) on
 * others. A put logs a probe or a prepare, and then a put, on each replica. The first pass joins
 * the replicas' entries with the same action. The second adds each prepare to the write nearest in
 * time, and each probe to the nearest access that has no lookup from the probe's shard yet.
 *
 * If a match is uncertain, the entries stay separate. Two reads are never merged, and neither is a
 * denial with a request that was served. A wrong match can therefore only misplace a probe. */
#include "client/ops/audit/archive/access.h"

#include <inttypes.h>

#include "client/ops/audit/archive/sort.h"
#include "client/ops/base/escape.h"
#include "client/ops/base/memory.h"

enum {
    SAME_ACCESS_MS = 2000,
    SAME_ACTIVITY_MS = 60000, /* the maximum time between the entries of one write or feed */
    NEIGHBOURS_MAX = 64       /* limits the search for entries to merge, for a busy key */
};

/* Compares the fields that are equal in all entries of one access. */
static int subject_compare(const struct access *a, const struct access *b)
{
    const uint64_t pairs[][2] = {{(uintptr_t)a->client, (uintptr_t)b->client},
                                 {(uintptr_t)a->text, (uintptr_t)b->text},
                                 {a->kind, b->kind},
                                 {a->collection, b->collection},
                                 {a->fingerprint.high, b->fingerprint.high},
                                 {a->fingerprint.low, b->fingerprint.low},
                                 {a->outcome == AUDIT_DENIED, b->outcome == AUDIT_DENIED},
                                 {a->uncertain, b->uncertain},
                                 {a->unverified, b->unverified}};
    for (size_t i = 0; i < KHO_COUNT_OF(pairs); i++)
        if (pairs[i][0] != pairs[i][1])
            return compare_numbers(pairs[i][0], pairs[i][1]);
    return 0;
}

static int by_time(const void *left, const void *right)
{
    const struct access *a = left, *b = right;
    return a->time_ms != b->time_ms ? compare_numbers(a->time_ms, b->time_ms)
                                    : compare_numbers(a->place, b->place);
}

static int by_subject(const void *left, const void *right)
{
    int order = subject_compare(left, right);
    return order != 0 ? order : by_time(left, right);
}

static bool is_query(const struct access *access)
{
    return access->action == AUDIT_ACTION_PROBE || access->action == AUDIT_ACTION_PREPARE;
}

static bool has_source(const struct access *access, struct access_source source)
{
    for (size_t i = 0; i < access->source_count; i++)
        if (access->sources[i].chain == source.chain && access->sources[i].lookup == source.lookup)
            return true;
    return false;
}

static uint64_t distance_ms(const struct access *access, uint64_t time_ms)
{
    return time_ms < access->time_ms ? access->time_ms - time_ms
                                     : time_ms - kho_min(time_ms, access->until_ms);
}

/* Returns true if `entry` is another replica's log entry for the same action as `access`. */
static bool is_same_step(const struct access *access, const struct access *entry)
{
    if (entry->action != access->action || entry->action == AUDIT_ACTION_READ ||
        entry->action == AUDIT_ACTION_STAT)
        return false;
    uint64_t distance = distance_ms(access, entry->time_ms);
    if (entry->action == AUDIT_ACTION_CHANGES)
        return distance <= SAME_ACTIVITY_MS;
    bool same_version = access->version.counter == entry->version.counter &&
                        access->version.writer == entry->version.writer;
    return same_version && !has_source(access, entry->sources[0]) &&
           distance <= (action_stores(entry->action) ? SAME_ACTIVITY_MS : SAME_ACCESS_MS);
}

/* Returns true if the probe or prepare `entry` may be a step of `access`. One shard may log several
 * prepares for a write, because a write prepares again if its first ballot is refused. */
static bool is_query_of(const struct access *access, const struct access *entry)
{
    if (is_query(access) || distance_ms(access, entry->time_ms) > SAME_ACCESS_MS)
        return false;
    return entry->action == AUDIT_ACTION_PREPARE ? action_stores(access->action)
                                                 : !has_source(access, entry->sources[0]);
}

/* Returns the access that is nearest in time to accesses[at] and passes `accepts`, or NULL. */
static struct access *partner_find(struct access *accesses, size_t at, size_t end,
                                   bool (*accepts)(const struct access *, const struct access *))
{
    const struct access *entry = &accesses[at];
    struct access *best = NULL;
    for (size_t i = at - kho_min(at, NEIGHBOURS_MAX); i < kho_min(end, at + NEIGHBOURS_MAX); i++) {
        struct access *access = &accesses[i];
        if (i == at || access->entries == 0 || !accepts(access, entry) ||
            subject_compare(access, entry) != 0)
            continue;
        if (best == NULL || distance_ms(access, entry->time_ms) < distance_ms(best, entry->time_ms))
            best = access;
    }
    return best;
}

/* Moves a single entry into an access, which leaves the entry empty. */
static void absorb(struct access *access, struct access *entry)
{
    if (entry->action == access->action)
        access->outcome = (uint8_t)kho_min(access->outcome, entry->outcome);
    access->time_ms = kho_min(access->time_ms, entry->time_ms);
    access->until_ms = kho_max(access->until_ms, entry->time_ms);
    if (access->source_count < ACCESS_SOURCES_MAX && !has_source(access, entry->sources[0]))
        access->sources[access->source_count++] = entry->sources[0];
    access->entries++;
    entry->entries = 0;
}

/* Merges the entries that several replicas have logged for one step: the probes and prepares if
 * `queries` is set, else all others. Removes empty entries, and returns the new count. */
static size_t repetitions_merge(struct access *accesses, size_t count, bool queries)
{
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        struct access *entry = &accesses[kept], *partner = NULL;
        *entry = accesses[i];
        if (entry->entries > 0 && is_query(entry) == queries)
            partner = partner_find(accesses, kept, kept, is_same_step);
        if (partner != NULL)
            absorb(partner, entry);
        kept += entry->entries > 0;
    }
    return kept;
}

size_t accesses_merge(struct access *accesses, size_t count)
{
    array_sort(accesses, count, sizeof *accesses, by_subject);
    count = repetitions_merge(accesses, count, false);
    for (size_t i = 0; i < count; i++) {
        struct access *partner =
            is_query(&accesses[i]) ? partner_find(accesses, i, count, is_query_of) : NULL;
        if (partner != NULL)
            absorb(partner, &accesses[i]);
    }
    count = repetitions_merge(accesses, count, true);
    array_sort(accesses, count, sizeof *accesses, by_time);
    return count;
}

/* --- The fields of an access ------------------------------------------------------------------ */

char *node_text_escape(const void *bytes, size_t len)
{
    const uint8_t *from = bytes;
    char *text = abort_if_null(malloc(3 * len + 1)), *to = text;
    for (size_t i = 0; i < len; i++) {
        if (from[i] < ' ' || from[i] > '~' || from[i] == '%')
            to += snprintf(to, sizeof "%XX", "%%%02X", from[i]);
        else
            *to++ = (char)from[i];
    }
    *to = '\0';
    return text;
}

struct sender access_sender(const struct access *access)
{
    struct audit_client client = {0};
    struct sender sender = {0};
    if (access->client != NULL)
        audit_client_decode(access->client->data, &client);
    if (client.purpose[0] == '\0' && client.purpose_id != 0)
        snprintf(client.purpose, sizeof client.purpose, "#%016" PRIx64, client.purpose_id);
    sender.name = node_text_escape(client.name, strlen(client.name));
    sender.purpose = node_text_escape(client.purpose, strlen(client.purpose));
    sender.role = kho_role_name(client.role);
    if (client.role != KHO_ROLE_NONE)
        hex_encode(client.fingerprint, sizeof client.fingerprint, sender.certificate);
    return sender;
}

void sender_fini(struct sender *sender)
{
    free(sender->name);
    free(sender->purpose);
}

const char *access_action_name(const struct access *access)
{
#define ACTION_NAME(name, text) [AUDIT_ACTION_##name] = text,
    static const char *const names[AUDIT_ACTION_END] = {AUDIT_ACTIONS(ACTION_NAME)};
#undef ACTION_NAME
    return names[access->action];
}

const char *access_outcome_name(const struct access *access)
{
    static const char *const names[AUDIT_OUTCOME_END] = {"unknown", "ok", "absent", "denied",
                                                         "failed"};
    return names[access->outcome < AUDIT_OUTCOME_END ? access->outcome : 0];
}

struct access_nodes access_nodes(const struct access *access, const struct checkpoint *head)
{
    struct access_nodes nodes = {.count = 0};
    for (size_t i = 0; i < access->source_count; i++) {
        const char *name = head->chains[access->sources[i].chain].node;
        size_t at = 0;
        while (at < nodes.count && strcmp(nodes.names[at], name) < 0)
            at++;
        if (at < nodes.count && strcmp(nodes.names[at], name) == 0)
            continue;
        memmove(nodes.names + at + 1, nodes.names + at, (nodes.count - at) * sizeof name);
        nodes.names[at] = name;
        nodes.count++;
    }
    return nodes;
}
