/* story.h: helpers for scenarios. A story is one scripted run on a simulated cluster. By default,
 * the cluster is secured and has three nodes, a service reads and writes its records, and an admin
 * does everything else. The helpers use the collection "records", and run the simulation until
 * their action has completed. A set of nodes is a bit mask. */
#ifndef KHO_TESTS_SCENARIO_LIB_STORY_H
#define KHO_TESTS_SCENARIO_LIB_STORY_H

#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/disk/damage.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { N0 = 1, N1 = 2, N2 = 4, ALL_NODES = 0xFF };

/* The heap of one client. */
struct story_heap {
    uint64_t live;
    uint64_t fail_in; /* counts the allocations down; the one that brings it to 0 fails */
    bool stays_full;  /* all allocations fail while `fail_in` is 0 */
};

struct story {
    struct sim sim;
    struct cluster *cluster;
    struct node *nodes;
    struct sim_client *client; /* the first client */
    /* With cluster_options.has_service, this is an additional client, and otherwise the first. */
    struct sim_client *admin;
    struct story_heap heaps[VNET_CLIENTS_MAX];
    /* Options for the clients that start from now on, unless they are 0. */
    uint32_t linger_ms, compress_min;
};

/* The result of a call on one record. */
struct outcome {
    int status;
    enum kho_outcome outcome;
    struct kho_version version;
    struct kho_token token;
    size_t value_len;
    uint8_t value[4096];
    struct kho_id hash;
    char detail[512]; /* empty if the result has none */
    uint64_t took_ms;
};

/* Returns the default options of a story. */
struct cluster_options story_options(void);
/* Returns those of an insecure cluster, whose first client is also its admin. */
struct cluster_options story_insecure_options(void);
/* Creates the cluster. If `options` is NULL, the defaults apply. */
struct story *story_begin(const struct cluster_options *options, uint64_t seed);
/* Checks that the simulation has found no violation and no client leaks, and frees everything. */
void story_end(struct story *story);

/* --- Calls ------------------------------------------------------------------------------------ */

/* Waits for a call. `submitted` is the result of its submission, which must be 0. */
void story_await(struct story *s, struct call_result *call, int submitted);
/* Does the same, frees the call's results and returns its status. */
int story_finish(struct story *s, struct call_result *call, int submitted);
/* story_submit() starts a call of the first client on one record. `key` and `value` may be NULL.
 * story_outcome() waits for such a call, and frees its results. */
void story_submit(struct story *s, struct call_result *call, enum client_verb verb, const char *key,
                  const char *value, uint32_t deadline_ms);
struct outcome story_outcome(struct story *s, struct call_result *call);
/* Does both with the default deadline. */
struct outcome story_call(struct story *s, enum client_verb verb, const char *key,
                          const char *value);
/* Cancels a call of the first client. */
void story_cancel(struct story *s, const struct call_result *call);

/* story_write() runs a put or a delete of one key, and story_read() a get or a stat. `token` is
 * NULL unless the write retries one that was in doubt. A `deadline_ms` of 0 selects the default. */
struct outcome story_write(struct story *s, struct sim_client *sim_client, enum client_verb verb,
                           const char *key, const char *value, const struct kho_token *token,
                           uint32_t deadline_ms);
struct outcome story_read(struct story *s, struct sim_client *sim_client, enum client_verb verb,
                          const char *key, uint32_t deadline_ms);
/* story_put() and story_expect() use the first client and the default deadline. They fail the test
 * on an unexpected result. */
void story_put(struct story *s, const char *key, const char *value);
/* Gets `key` and compares its value. If `value` is NULL, the key must not be found. */
void story_expect(struct story *s, const char *key, const char *value);
/* story_fill() puts `count` records "<prefix><i>" with incompressible values. story_expect_filled()
 * reads and compares them. */
void story_fill(struct story *s, const char *prefix, unsigned count);
void story_expect_filled(struct story *s, struct sim_client *sim_client, const char *prefix,
                         unsigned count);
/* Generates the 64-byte value that story_fill() writes for the key "<prefix><i>". */
void story_fill_value(const char *prefix, unsigned i, uint8_t *ret_value);
/* Waits until all replicas have the first client's writes. */
void story_flush(struct story *s);
/* Returns the value of one of a client's counters. */
uint64_t story_counter(const struct sim_client *sim_client, const char *name);
/* Crashes the first client, so that it delivers no retained write, and starts it again. */
void story_restart_client(struct story *s);

/* --- The admin -------------------------------------------------------------------------------- */

/* Adds another admin's client. */
struct sim_client *story_add_admin(struct story *s);
/* These create a collection, readmit a node and change the membership. They return the status. */
int story_create(struct story *s, const char *collection);
int story_create_copy(struct story *s, const char *collection, const char *original);
int story_readmit(struct story *s, const char *node);
int story_change(struct story *s, struct kho_node_change change);
/* Repairs all collections and returns the status. `ret_result` may be NULL. */
int story_repair(struct story *s, struct kho_repair_result *ret_result);
/* Has a client commit a change of the map's security section, and returns the status. */
int story_security_change(struct sim_client *sim_client, struct kho_security_change change);
/* Grants a service rights on a collection, for the purpose "test". */
void story_grant(struct story *s, const char *service, uint32_t collection, uint32_t rights);
/* Grants the default service its rights on a collection that was created during the story. */
void story_admit(struct story *s, const char *collection);
/* Checks that all replicas are equal and undamaged. */
void story_expect_verified(struct story *s);

/* --- Nodes ------------------------------------------------------------------------------------ */

/* Like raw_map_forge(), but the admin signs the copy if the cluster is secured. */
uint8_t *story_forge_map(struct story *s, const struct map *map, uint64_t epoch,
                         uint64_t watermark);
/* Flips a bit in the block of a disk that holds this value, or a tombstone if `value` is NULL.
 * Returns false if no intact block does. */
bool story_corrupt(struct story *s, struct vdisk *disk, const void *value, size_t len);
/* Restarts a node with an empty data directory. */
void story_wipe(struct story *s, unsigned node);
/* Restarts a standby with a certificate for this name. */
void story_certify(struct story *s, unsigned node, const char *name);
/* Sends a PROBE request to one node, bypassing the client. Returns the state and version that the
 * node reports for the key. */
struct wire_probe_response story_probe(struct story *s, unsigned node, const char *key);
/* Starts a node and waits until it serves requests. */
void story_start(struct story *s, unsigned node);
/* Runs the simulation for `ms` milliseconds of simulated time. */
void story_run_ms(struct story *s, uint64_t ms);

#endif
