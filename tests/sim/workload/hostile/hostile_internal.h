/* hostile_internal.h: the state that the hostile client's files share.
 *
 * An attack is sequential code. It runs outside all events, and exchange() advances the simulation
 * while it waits for a response. Honest calls and faults therefore happen between its requests. */
#ifndef KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_INTERNAL_H
#define KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_INTERNAL_H

#include <internal/proto/attestation.h>

#include "tests/sim/check/access_check.h"

enum { OPEN_COLLECTION = 1, SECRET_COLLECTION = 2, LOOT_MAX = 32 };

/* What a connection presents. */
struct identity {
    const struct principal *principal;
    const char *purpose; /* NULL if none is stated */
};

struct link {
    struct vconn *conn; /* NULL if it is closed */
    struct identity identity;
};

struct hostile_request {
    uint8_t type, flags;
    uint16_t count;
    const uint8_t *body;
    size_t len;
    const uint8_t *value; /* for WRITE_LARGE: what follows in DATA frames */
    size_t value_len;
};

struct response {
    bool complete; /* the last frame has arrived */
    int status;
    /* The entries of all frames, without the headers that each frame of a listing has. They are
     * valid until the next exchange. */
    const uint8_t *entries;
    size_t len;
    const struct map *map; /* the shard's when the request was sent; NULL if it had none */
    /* All that the shard's maps and clock allowed between the request and the response. */
    struct access_rights rights;
};

struct hostile {
    struct workload *w;
    struct kho_random rng;
    /* The connections with the spy's certificate stay open from one attack to the next. */
    struct link links[VNET_NODES_MAX][NODE_SHARDS_MAX];
    struct link disguised;    /* is used instead if `disguise` has a principal */
    struct identity disguise; /* of the current attack */
    struct fake_crypto expired, monitor, foreign_admin, expired_admin, false_node;
    uint64_t requests;
    uint64_t bytes_left; /* of the traffic that this round may cause */
    uint8_t *entries;
    size_t entries_capacity;
    struct secrets *secrets;
    struct loot *loot[LOOT_MAX];
};

static inline bool hostile_one_in(struct hostile *h, uint64_t n)
{
    return rng_below(&h->rng, n) == 0;
}

/* --- exchange.c ------------------------------------------------------------------------------- */

/* Returns a lasting copy of the shard's map, or NULL if it has none or is down. */
const struct map *exchange_map_of(struct hostile *hostile, const struct node_shard *shard);
/* Sends a request in the shard's epoch, and waits a short time for the response. Every byte that
 * arrives is searched for secrets. Returns true if the response is complete and has status 0. */
bool exchange(struct hostile *hostile, struct node_shard *shard,
              const struct hostile_request *request, struct response *ret_response);
/* Fails the run unless the node could allow what it has done. `what` completes the message. */
void exchange_require(struct hostile *hostile, const struct response *response,
                      struct access_need need, const char *what);
void link_close(struct hostile *hostile, struct link *link);

/* --- secrets.c -------------------------------------------------------------------------------- */

struct secrets *secrets_create(void);
void secrets_destroy(struct secrets *secrets);
/* Fails the run if the bytes contain a key, a key's hash, a content hash or the start of a value
 * from the secret collection. */
void secrets_search(struct hostile *hostile, const uint8_t *bytes, size_t len);
/* Checks the records in a response: the client must be entitled to them, and they must be genuine.
 */
void secrets_check_records(struct hostile *hostile, uint8_t type, bool attested,
                           const struct response *response);

/* --- hostile.c -------------------------------------------------------------------------------- */

/* A key, and where it is stored. */
struct target {
    struct tracked_key key;
    struct wire_probe_request place;
    /* The shards of its replicas in both placements, in a random order. */
    struct node_shard *shards[VNET_NODES_MAX];
    uint32_t shard_count;
};

/* Returns a random key of the collection. The key of the secret collection may not exist. */
struct tracked_key hostile_pick_key(struct hostile *hostile, uint32_t collection);
void hostile_locate(struct hostile *hostile, struct tracked_key key, struct target *ret_target);
/* Returns any shard of any node, including those outside the map. */
struct node_shard *hostile_pick_shard(struct hostile *hostile);
/* Returns a counter that is `ahead_ms` after the true time. */
uint64_t hostile_counter(const struct hostile *hostile, uint64_t ahead_ms);

/* --- The attacks ------------------------------------------------------------------------------ */

/* Sends a request of a random type (attack_requests.c). */
void attack_with_request(struct hostile *hostile);
/* Tries to read a collection in the trash, if there is one (attack_requests.c). */
void attack_with_trash(struct hostile *hostile);
/* Pushes a forged map or an old one (attack_maps.c). */
void attack_with_map(struct hostile *hostile);
/* Collects attestations and promises for a key of the open collection, and writes with them or with
 * those that it has kept (attack_records.c). */
void attack_with_record(struct hostile *hostile, struct tracked_key key);
/* Tries to change the record of the legal hold on one replica (attack_hold.c). */
void attack_hold(struct hostile *hostile);
/* Tries to change a record of the locked collection (attack_lock.c). */
void attack_lock(struct hostile *hostile);
void loot_destroy(struct loot *loot);

#endif
