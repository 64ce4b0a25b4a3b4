/* contenders.c: a few queues of writers, each of which serves one key at a time (contenders.h).
 *
 * A client keeps its position across calls, because a conditional writer that has lost reads the
 * key and then makes a new call. It may also never return. A contender that has missed its turn is
 * therefore ignored until it asks again, and is removed after CONTENDER_TIMEOUT_MS.
 *
 * Giving way leaves the key idle for a moment, so writers do that only for a contender that
 * starves. The replicas' queues may also differ in their order. If each preferred its first
 * contender, none might get a quorum, so contenders of similar seniority compete freely. */
#include "node/store/state/contenders.h"

#include <internal/base/mutation.h>

enum {
    CONTENDER_TIMEOUT_MS = 2000, /* more than the longest pause of a client with a position */
    CONTENDER_IDLE_MS = 250,   /* after this time without a request, another key may take a queue */
    CONTENDER_SLACK_WRITES = 4 /* differences of fewer writes are insignificant */
};

static struct contender_queue *queue_for(struct contenders *contenders, struct contended_key key)
{
    uint64_t state = key.hash ^ contenders->seed;
    return &contenders->queues[kho_splitmix(&state) % CONTENDER_QUEUES];
}

static bool queue_serves(const struct contender_queue *queue, struct contended_key key)
{
    return queue->key.hash == key.hash && queue->key.collection == key.collection;
}

static uint32_t ballot_hash(struct version ballot)
{
    return (uint32_t)ballot.counter ^ ballot.writer;
}

/* Removes the contenders that have timed out. Returns the client's index, or else the new count. */
static uint32_t queue_find(struct contender_queue *queue, const struct contender_request *request)
{
    uint16_t kept = 0, at = 0;
    for (uint32_t i = 0; i < queue->count; i++)
        if (request->now_ms - queue->contenders[i].seen_ms < CONTENDER_TIMEOUT_MS)
            queue->contenders[kept++] = queue->contenders[i];
    queue->count = kept;
    while (at < kept && queue->contenders[at].client != request->client)
        at++;
    return at;
}

/* Returns true unless the contender has been absent for well over one round of the queue. */
static bool contender_is_expected(const struct contender_queue *queue,
                                  const struct contender *contender)
{
    return (uint16_t)(queue->writes - contender->seen_at) < queue->count + CONTENDER_SLACK_WRITES;
}

/* Returns true if the contender has waited for two rounds of the queue, and much longer than a
 * writer of the seniority `other`. Writes since its last request do not count, as it may have given
 * up. */
static bool contender_starves(const struct contender_queue *queue,
                              const struct contender *contender, uint16_t other)
{
    uint16_t seniority = (uint16_t)(contender->seen_at - contender->joined);
    return seniority >= 2 * queue->count && seniority >= other + other / 2 + CONTENDER_SLACK_WRITES;
}

bool contenders_give_way(struct contenders *contenders, const struct contender_request *request,
                         uint32_t limit_ms)
{
    struct contender_queue *queue = queue_for(contenders, request->key);
    if (!queue_serves(queue, request->key))
        return false;

    /* Waiting is measured in the writes of the key since a contender has joined the queue. */
    uint32_t at = queue_find(queue, request);
    uint16_t own = at < queue->count ? (uint16_t)(queue->writes - queue->contenders[at].joined) : 0;

    /* The time limit counts from the first refusal after the latest write. */
    if (!queue->giving_way)
        queue->giving_way_ms = request->now_ms;

    /* The key is kept free only for a starving contender that is about to ask again. */
    for (struct contender *ahead = queue->contenders; ahead < queue->contenders + at; ahead++) {
        if (!ahead->due || !contender_starves(queue, ahead, own))
            continue;
        queue->giving_way = true;
        if (request->now_ms - queue->giving_way_ms < limit_ms)
            return true;
        ahead->joined = ahead->seen_at; /* it has missed its turn, and loses its seniority */
    }
    return false;
}

uint8_t contenders_note_request(struct contenders *contenders,
                                const struct contender_request *request, bool lost)
{
    struct contender_queue *queue = queue_for(contenders, request->key);
    if (!queue_serves(queue, request->key) && !lost)
        return 0;

    /* Keys share the queues. Another key takes one over only if it is idle or empty. */
    if (!queue_serves(queue, request->key) && request->now_ms - queue->seen_ms > CONTENDER_IDLE_MS)
        queue->count = 0;
    uint32_t at = queue_find(queue, request);
    if (queue->count == 0)
        queue->key = request->key;

    /* A client joins the queue only by losing, so a write without contention gets no position. */
    if (!queue_serves(queue, request->key) || (at == queue->count && !lost))
        return 0;

    /* A full queue takes no further contender. The client is told the last position all the same,
     * so that it pauses accordingly. */
    if (at == CONTENDERS_PER_KEY)
        return CONTENDERS_PER_KEY;

    struct contender *own = &queue->contenders[at];
    if (at == queue->count) {
        *own = (struct contender){.client = request->client, .joined = queue->writes};
        queue->count++;
    }

    /* A client that pauses for long, as in an overload, would leave the key idle in its turn. */
    bool is_prompt = (uint16_t)(queue->writes - own->seen_at) < CONTENDER_SLACK_WRITES ||
                     KHO_MUTATION(absent_writer_awaited);

    /* contenders_note_write() recognises the contender's write by this ballot. */
    own->ballot = ballot_hash(request->ballot);
    own->seen_ms = queue->seen_ms = request->now_ms;
    own->seen_at = queue->writes;

    /* Contenders that are long overdue may have given up, so they do not count. */
    uint8_t position = 1;
    for (const struct contender *ahead = queue->contenders; ahead < own; ahead++)
        position += contender_is_expected(queue, ahead);
    own->due = is_prompt && position <= CONTENDER_SLACK_WRITES;
    return position;
}

void contenders_note_write(struct contenders *contenders, struct contended_key key,
                           struct version ballot, bool accepted)
{
    struct contender_queue *queue = queue_for(contenders, key);
    uint16_t kept = 0;
    if (!queue_serves(queue, key))
        return;
    for (uint32_t i = 0; i < queue->count; i++)
        if (queue->contenders[i].ballot != ballot_hash(ballot))
            queue->contenders[kept++] = queue->contenders[i];
    queue->count = kept;

    /* The store may check a write several times, and a client resends one that found no memory. */
    if (!accepted || queue->counted_ballot == ballot_hash(ballot))
        return;

    queue->counted_ballot = ballot_hash(ballot);
    queue->writes++;
    queue->giving_way = false;
}
