/* error_detail.c: owns the details of a call's failed records (error_detail.h).
 *
 * The culprits of a record are the peers that caused its failure, each with an error code. They are
 * its replicas, or the peers that were asked for a map if the record never got that far. The
 * records of a batch usually have the same few culprits, so the call keeps a hash table of its
 * texts, and each one is formatted and stored only once. A timeout also names the service's rate
 * limit.
 *
 * The table and the texts are in the call's memory. Without memory, a record has no detail. */
#include "client/lib/kv/error_detail.h"

#include "client/lib/kv/state/proposer.h"
#include "client/lib/kv/state/run.h"
#include "client/lib/rpc/cause.h"

#define DETAIL_BUCKETS_MAX 1024u
#define DETAIL_SIZE_MAX    2048u /* a longer text is truncated */

struct detail {
    struct detail *next; /* the next detail in the same hash bucket */
    uint64_t hash;       /* a hash of the culprits (the peers that `text` blames) */
    char text[];
};

struct culprits {
    const struct kho_limit *limit; /* the service's rate limit if it may be to blame, or NULL */
    uint32_t count;
    struct culprit {
        const struct endpoint *endpoint;
        int cause;
    } list[REPLICA_INDEXES_MAX]; /* in the order of the map, or of the seeds */
};

/* --- Finding the culprits --------------------------------------------------------------------- */

/* Inserts a peer into the sorted list of culprits, unless `cause` is 0 or the list is full. */
static void culprits_add(struct culprits *culprits, const struct endpoint *endpoint, int cause)
{
    if (cause == 0 || endpoint == NULL || culprits->count == KHO_COUNT_OF(culprits->list))
        return;
    uint32_t at = culprits->count++;
    for (; at > 0 && culprits->list[at - 1].endpoint->node > endpoint->node; at--)
        culprits->list[at] = culprits->list[at - 1];
    culprits->list[at] = (struct culprit){.endpoint = endpoint, .cause = cause};
}

/* Returns why a peer has not responded on this session. */
static int detail_silence_cause(const struct client *client, const struct session *session)
{
    int cause = session->error != 0 ? session->error : session_cause(client, session);
    return cause != 0 ? cause : -ETIMEDOUT;
}

/* Returns the error with which the replica failed the key op, or 0 if it did not. A missing
 * response is an error only if `waited` is set. Otherwise the key op has failed early because of
 * other replicas, and this replica has had no time to respond. */
static int detail_replica_cause(const struct client *client, const struct replica_op *r,
                                bool waited)
{
    const struct key_op *key_op = r->key_op;
    if (r->proposal == PROPOSAL_ACKED)
        return 0;
    if (r->session->unavailable || (waited && r->stage != REPLICA_OP_IDLE && r->error == 0))
        return detail_silence_cause(client, r->session);
    if (key_op->state == KEY_OP_PROPOSING)
        return r->error;
    if (key_op_is_preparing(key_op) &&
        r->report == REPORT_VERSION) /* a suspect's response is not a vote (R3) */
        return (ballot_of(key_op)->votes & replica_op_bit(r)) == 0 ? KHO_EUNKNOWN : 0;
    if (r->error != 0)
        return r->error;
    return r->value_error != 0 ? r->value_error : r->suspect ? KHO_EUNKNOWN : 0;
}

/* Adds the peers from which the client expects a map: all seeds, or the nodes of a map refresh. */
static void detail_add_map_sources(const struct client *client, struct culprits *culprits)
{
    QUEUE_FOREACH (link, &client->sessions) {
        const struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        if (session->counted_in_refresh || !client_has_map(client))
            culprits_add(culprits, session->endpoint, detail_silence_cause(client, session));
    }
}

/* --- The texts -------------------------------------------------------------------------------- */

/* Hashes the culprits. It includes the map's hash, as a node's index is valid only in one map. */
static uint64_t culprits_hash(const struct client *client, const struct culprits *culprits)
{
    uint64_t hash = client->map.hash + (culprits->limit != NULL);
    for (uint32_t i = 0; i < culprits->count; i++) {
        const struct culprit *culprit = &culprits->list[i];
        uint64_t state =
            hash ^ ((uint64_t)culprit->endpoint->node << 32 | (uint32_t)culprit->cause);
        hash = kho_splitmix(&state);
    }
    return hash;
}

/* Writes each culprit with its cause, and returns the length of the text. The text of a cause is
 * cut at its first semicolon, because semicolons separate the peers here. */
static size_t culprits_format(const struct culprits *culprits, char ret_text[DETAIL_SIZE_MAX])
{
    size_t len = culprits->limit != NULL ? limit_format(culprits->limit, ret_text) : 0;
    for (uint32_t i = 0; i < culprits->count; i++) {
        struct endpoint_text peer;
        struct mismatch_text mismatch;
        const char *cause = cause_describe(culprits->list[i].cause,
                                           endpoint_series(culprits->list[i].endpoint), &mismatch);
        int added = snprintf(
            ret_text + len, DETAIL_SIZE_MAX - len, "%s%s: %.*s", len > 0 ? "; " : "",
            endpoint_format(culprits->list[i].endpoint, &peer), (int)strcspn(cause, ";"), cause);
        len = (size_t)kho_min(len + (size_t)added, DETAIL_SIZE_MAX - 1);
    }
    return len;
}

/* Allocates zeroed and aligned memory that lives as long as the call, or returns NULL. */
static void *detail_allocate(struct client *client, struct kv_call *call, size_t size)
{
    const size_t alignment = _Alignof(struct detail);
    uint8_t *bytes = kv_call_allocate_value(client, call, size + alignment - 1);
    if (bytes == NULL)
        return NULL;
    return memset(bytes + -(uintptr_t)bytes % alignment, 0, size);
}

static const char *detail_intern(struct client *client, struct kv_call *call,
                                 const struct culprits *culprits)
{
    uint64_t hash = culprits_hash(client, culprits);
    size_t bucket_count = (size_t)kho_min(call->count, DETAIL_BUCKETS_MAX);
    if (call->details == NULL)
        call->details = detail_allocate(client, call, bucket_count * sizeof(struct detail *));
    if (call->details == NULL)
        return NULL;

    /* The keys of a batch usually fail for the same few reasons, so they share their texts. */
    struct detail **bucket = &call->details[hash % bucket_count];
    for (const struct detail *known = *bucket; known != NULL; known = known->next)
        if (known->hash == hash)
            return known->text;

    char text[DETAIL_SIZE_MAX];
    size_t len = culprits_format(culprits, text);
    struct detail *detail = detail_allocate(client, call, sizeof *detail + len + 1);
    if (detail == NULL)
        return NULL;

    detail->next = *bucket;
    detail->hash = hash;
    memcpy(detail->text, text, len);
    *bucket = detail;
    return detail->text;
}

/* Returns the detail for KHO_EDENIED. It names no node, because all nodes have the same grants. */
static const char *detail_denial(struct client *client, struct kv_call *call)
{
    char *text = call->denial == NULL ? detail_allocate(client, call, CLIENT_DENIAL_SIZE) : NULL;
    if (text != NULL) {
        denial_describe(client, call->verb, call->collection, false, text);
        call->denial = text;
    }
    return call->denial;
}

/* Returns what a queued key op has waited for. A write at the front of its key's queue may have got
 * there only now, if its predecessor had the same deadline, so the window must have waiters too. */
static const char *detail_queued(const struct client *client, const struct key_op *key_op)
{
    bool at_front = key_op->bucket_link != NULL;

    if (key_op->held)
        return "the record's replicas were overloaded, so the call waited in the client";
    if (key_op->paused)
        return "other clients were writing the same key, so the call waited for its turn";
    if (at_front && kv_call_stores(key_op->call) &&
        write_window_has_waiters(&client->write_windows[key_op->call->write_class]))
        return "the client had too many other writes in progress";
    if (key_op->call->verb == CLIENT_STAT)
        return "the replicas disagree, and the record's rewrite had to wait for other writes";
    return "an earlier write to the same key had not ended";
}

const char *key_op_detail(struct client *client, const struct key_op *key_op, int status)
{
    /* KHO_ECONNLIMIT and KHO_ENODEBUSY replace KHO_EDEADLINE if a node is overloaded. */
    bool waited = status == KHO_EDEADLINE || status == KHO_ECANCELED || status == KHO_ECONNLIMIT ||
                  status == KHO_ENODEBUSY;
    struct culprits culprits = {0};
    struct kho_limit limit;

    if (status == KHO_EDENIED)
        return detail_denial(client, key_op->call);

    if (key_op->skipped && status == KHO_EUNAVAILABLE)
        return "the key had too many writes, so the client skipped this one; repeat it";

    /* If the service has a rate limit, that may have caused the wait. */
    if (waited && own_limit(client, &limit))
        culprits.limit = &limit;

    /* A superseded put has waited for whatever the last put of its run waits for. */
    struct kv_call *call = key_op->call;
    if (key_op->superseded)
        key_op = key_op->run->last;

    /* A queued key op has asked no replica yet, so no node is to blame for its timeout. */
    if (key_op->state == KEY_OP_QUEUED && culprits.limit == NULL)
        return waited ? detail_queued(client, key_op) : NULL;

    /* An unresolved key op has no replicas. Only those who could send a map can be at fault. */
    if (key_op->state == KEY_OP_UNRESOLVED) {
        if (waited || status == KHO_EUNAVAILABLE || cause_is_refusal(status))
            detail_add_map_sources(client, &culprits);
    } else if (status != -ENOMEM) {
        REPLICA_FOREACH (r, key_op)
            culprits_add(&culprits, r->session->endpoint, detail_replica_cause(client, r, waited));
    }

    if (culprits.count == 0 && culprits.limit == NULL)
        return NULL;
    return detail_intern(client, call, &culprits);
}
