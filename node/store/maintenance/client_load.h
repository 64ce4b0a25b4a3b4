/* client_load.h: estimates the load that clients put on a shard, so that compaction can keep out of
 * its way. The load is sampled once per second, but a burst is noticed at once. */
#ifndef KHO_NODE_STORE_MAINTENANCE_CLIENT_LOAD_H
#define KHO_NODE_STORE_MAINTENANCE_CLIENT_LOAD_H

#include <internal/base/base.h>

/* What clients have done since startup. */
struct client_totals {
    uint64_t records; /* read, scanned or written */
    uint64_t written_records, written_bytes;
};

/* A zeroed struct is ready for use. */
struct client_load {
    bool busy;                 /* they read or write thousands of records per second */
    bool idle;                 /* they read or write almost none */
    uint64_t write_rate;       /* bytes per second, at the last sample */
    uint64_t active_ns;        /* the last sample at which they were not idle, or the first one */
    uint64_t writing_until_ns; /* they count as writing until this time */
    uint64_t quiet_from_ns;    /* they count as writing hardly anything from this time on */
    /* Counts up per second in which they are busy or not quiet, and otherwise down. */
    uint32_t loaded_s;
    uint64_t sampled_ns;
    struct client_totals sampled;
};

/* Clients have stopped writing if their last write was this long ago. */
#define CLIENT_LOAD_PAUSE_NS 30000000000ull

/* Updates the estimates. Call it in every step. Returns true if it has taken a sample. */
bool client_load_step(struct client_load *load, struct client_totals totals, struct kho_now now);
/* Returns when the next sample is due. */
uint64_t client_load_deadline(const struct client_load *load);
/* Returns true if the load has lasted for an hour, so that waiting for its end is in vain. */
bool client_load_is_lasting(const struct client_load *load);

#endif
