/* clients.h: the clients of the models in which each node changes its epoch at its own time. They
 * put, rewrite and get one key as in R8, and check that no acknowledged or read value is missed.
 *
 * A version is the number of a ballot, and a value is named after its origin. The ballots come in
 * any order. A message may arrive late, repeatedly or never. A client may use any committed map, so
 * an operation that restarts in another epoch is a new one here. Gets follow each other without
 * limit. The rewrite stands for that of a get, a catch-up or a repair.
 *
 * An operation begins with its first response and ends with its last, which makes the checks as
 * strict as possible. Conditions and verdicts are left to ballots.c. */
#ifndef KHO_TESTS_MODEL_CLIENTS_H
#define KHO_TESTS_MODEL_CLIENTS_H

#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { PUT_X, PUT_Y, REWRITE, GET, OPS };
/* The version of a record that was acknowledged before the start. All ballots are higher. */
enum { PRELOADED = 1 };
enum { VIEW_MAPS_MAX = 8 };

/* The first member of a model's node. The last three members have a bit per operation. */
struct replica {
    uint8_t version, promise;
    uint8_t in_flight; /* 1 plus the operation whose write is accepted but not durable, or 0 */
    uint8_t responded; /* it has responded in the operation's current phase */
    uint8_t doubted;   /* that response is not a vote */
    uint8_t lower;     /* it has reported less than the version that the get will return */
};

struct op {
    uint8_t phase, map;
    uint8_t version;  /* the ballot, or the version that the get will return */
    uint8_t highest;  /* the highest version that came with a promise to a rewrite */
    uint8_t origin;   /* the value that it has proposed */
    uint8_t required; /* `newest` when it began */
};

/* The first member of a model's state. The array of nodes follows it directly. */
struct clients {
    struct op ops[OPS];
    uint8_t newest; /* the newest value that was acknowledged or read */
    uint8_t chosen; /* a bit per version that repair may copy (R8.8) */
    uint8_t violation;
};

enum quorum { FOR_PROMISES, FOR_READ, FOR_PUT, FOR_REWRITE, FOR_COPIES };

/* What clients can do in one state of a model. A set of nodes or of maps is a bit mask. */
struct view {
    struct search *search;
    const struct clients *state;
    size_t state_size, node_size;
    uint32_t node_count;
    const uint8_t *node_names;
    const char *const *map_names;

    uint8_t puts, rewrites;
    bool commits;  /* one write at a time may be in flight before it is durable */
    bool suspects; /* a node may become suspect, so a get may need the reports of lower versions */
    bool mixes_maps; /* an operation keeps its responses in another epoch, against R5 */

    uint32_t maps;                   /* the committed maps */
    uint32_t serving[VIEW_MAPS_MAX]; /* the replicas that serve a request under each map */
    uint32_t acking[VIEW_MAPS_MAX]; /* those that acknowledge a write that they accepted under it */
    uint32_t silent;                /* those that respond "unknown" */
    uint32_t doubted_promises, doubted_reports; /* those whose promise or report is not a vote */
    /* Returns true if the nodes that have `responded`, of which `votes` count, form a quorum. */
    bool (*is_quorum)(const struct view *view, enum quorum quorum, uint32_t map, uint32_t votes,
                      uint32_t responded);
};

/* Explores every step that an operation or one of its messages can take. */
void clients_steps(const struct view *view);
/* Brings a replica to at least the version `listed`, as repair does: with a copy of the lowest such
 * version that is chosen. Returns false if there is none, so that repair must wait for a rewrite.
 */
bool clients_copy(const struct clients *clients, uint8_t listed, struct replica *replica);
/* Implements the member `violation` of struct model. */
const char *clients_violation(const void *state);

#endif
