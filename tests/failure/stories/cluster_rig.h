/* tale.h: nodes and a client, all from the cores that ship, and what was told of their records.
 *
 * The failures are the client's or the first node's alone, so that a majority could always answer.
 * Nothing is demanded of a call while they go on but that it ends in time and typed. Then they end,
 * and all is demanded: nodes start, a repair comes through, replicas are equal, one history
 * explains all reads (a write told as not applied is read nowhere, one acknowledged is there), and
 * no allocation is left. */
#ifndef KHO_FAILURE_TALE_H
#define KHO_FAILURE_TALE_H

#include "tests/sim/check/history.h"
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"

enum { KEYS = 64, VALUES = 512, BATCH = 40 };

struct tale {
    struct sim sim;
    struct cluster *cluster;
    struct client_end *client;
    struct history history;
    struct {
        uint8_t bytes[32];
        size_t len;
        bool event;
        bool known; /* an append tells its key at its end only */
    } keys[KEYS];
    uint32_t key_count;
    uint32_t lens[VALUES]; /* by the value's id */
    uint64_t value_count;
};

/* Calls end with the status that the caller is told. `must`: all is well, it has to succeed. */

/* `given` may be NULL: three nodes. */
struct tale *tale_begin(const struct cluster_options *given);
/* The failure ends, and all that is demanded then. */
void tale_end(struct tale *t);
/* What the simulation failed by is the story's end. */
void tale_look(struct tale *t);
uint32_t tale_key_new(struct tale *t, const char *name, bool event);
uint8_t *tale_value_bytes(uint64_t id, uint32_t len);
/* Writes `count` keys from `first` on in one call; len 0: deletes them. */
void tale_write_many(struct tale *t, enum client_verb verb, uint32_t first, uint32_t count,
                     uint32_t len);
uint32_t tale_put(struct tale *t, const char *name, uint32_t len);
/* `must`: no failure is left to excuse it. */
void tale_read_one(struct tale *t, uint32_t key, bool must);
/* All pages; with `must`, all known keys of "records" that are there are listed once. */
void tale_list(struct tale *t, bool must);
/* One call to its end; `rc` is what asking for it told, `what` its name. */
int tale_simple(struct tale *t, struct answer *a, int rc, const char *what);
int tale_flush(struct tale *t);
int tale_compare(struct tale *t, enum client_verb verb);
int tale_repair(struct tale *t);
int tale_push(struct tale *t);
int tale_create(struct tale *t, const char *name);
int tale_readmit(struct tale *t, unsigned node);
int tale_status(struct tale *t);
void tale_opened(struct tale *t);
/* A write that the first node has to refuse: its collection isn't in the map. */
void tale_refused(struct tale *t);
/* It stops, by itself or killed, and is started until it serves (or can't, while it fails). */
void tale_node_again(struct tale *t, unsigned index, bool kill, bool must);
/* Until it has one. */
bool tale_client_there(struct tale *t, bool must);
void tale_client_closes(struct tale *t);

#endif
