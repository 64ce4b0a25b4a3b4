/* contenders.h: the order in which writers wait for a contended key (R8.1).
 *
 * A refused writer gets a position in the key's queue, and pauses the longer the further back it
 * is. Its seniority is the number of writes that have passed it. If the key is free, but a much
 * more senior writer is expected back, a writer must give way for a short time.
 *
 * This affects only progress. If a key finds no free queue, its writers back off at random. */
#ifndef KHO_NODE_STORE_STATE_CONTENDERS_H
#define KHO_NODE_STORE_STATE_CONTENDERS_H

#include <internal/proto/version.h>

enum { CONTENDER_QUEUES = 16, CONTENDERS_PER_KEY = 64 };

/* A client supplies the hash, so the collection keeps it out of other services' queues (R11). */
struct contended_key {
    uint64_t hash;
    uint32_t collection;
};

/* Times are in monotonic milliseconds. They and the counts of writes may wrap around. */
struct contender {
    int32_t client;
    uint32_t ballot;          /* a hash of its latest ballot */
    uint32_t seen_ms;         /* when it has last asked */
    uint16_t joined, seen_at; /* the queue's `writes` when it has first and last asked */
    bool due; /* it asks often and is near the front, so it will ask again at once */
};

struct contender_queue {
    struct contended_key key;
    uint32_t seen_ms; /* when a contender has last asked */
    uint16_t count, writes;
    uint32_t counted_ballot; /* a hash of the ballot that last raised `writes` */
    bool giving_way; /* a writer has given way since the last write, first at `giving_way_ms` */
    uint32_t giving_way_ms;
    struct contender contenders[CONTENDERS_PER_KEY]; /* in order of arrival */
};

/* Initialise this with zeros and a seed, which differs between nodes. */
struct contenders {
    uint64_t seed;
    struct contender_queue queues[CONTENDER_QUEUES];
};

/* A request for a promise. */
struct contender_request {
    struct contended_key key;
    int32_t client; /* a client runs only one ballot per key at a time */
    struct version ballot;
    uint32_t now_ms;
};

/* Returns true if the request for a free key must be refused in favour of a senior writer. After
 * each write, that happens for at most `limit_ms`. */
bool contenders_give_way(struct contenders *contenders, const struct contender_request *request,
                         uint32_t limit_ms);
/* Notes a request. If it has `lost` to another writer, its client joins the queue. Returns the
 * client's position, from 1, or 0 if it has none. */
uint8_t contenders_note_request(struct contenders *contenders,
                                const struct contender_request *request, bool lost);
/* Notes the arrival of a write, whose client leaves the queue. Only an `accepted` write passes the
 * others, and only once if the call is repeated. */
void contenders_note_write(struct contenders *contenders, struct contended_key key,
                           struct version ballot, bool accepted);

#endif
