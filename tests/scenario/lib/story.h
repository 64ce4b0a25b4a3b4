/* story.h: helpers for scenarios. A story is one scripted run on a simulated cluster, which by
 * default has three nodes and one client. The helpers put and read records in the collection
 * "records", and start nodes. Each helper runs the simulation until its action has completed. */
#ifndef KHO_TESTS_SCENARIO_LIB_STORY_H
#define KHO_TESTS_SCENARIO_LIB_STORY_H

#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/disk/damage.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

struct story {
    struct sim sim;
    struct cluster *cluster;
    struct node *nodes;
    struct sim_client *client; /* the first client */
};

/* The result of a call on one record. */
struct outcome {
    int status;
    enum kho_outcome outcome;
    struct kho_version version;
    struct kho_token token;
    size_t value_len;
    uint8_t value[4096];
    uint64_t took_ms;
};

/* Creates the cluster. If `options` is NULL, the defaults apply. */
struct story *story_begin(const struct cluster_options *options, uint64_t seed);
/* Checks that the simulation has found no violation, and frees everything. */
void story_end(struct story *story);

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
/* Repairs all collections and returns the status. `ret_result` may be NULL. */
int story_repair(struct story *s, struct kho_repair_result *ret_result);
/* Has a client commit a change of the map's security section, and returns the status. */
int story_security_change(struct sim_client *sim_client, struct kho_security_change change);
/* Has the first client grant a service rights on a collection, for the purpose "test". */
void story_grant(struct story *s, const char *service, uint32_t collection, uint32_t rights);
/* Checks that all replicas are equal and undamaged. */
void story_expect_verified(struct story *s);
/* Sends a PROBE request to one node, bypassing the client. Returns the state and version that the
 * node reports for the key. */
struct wire_probe_response story_probe(struct story *s, unsigned node, const char *key);
/* Starts a node and waits until it serves requests. */
void story_start(struct story *s, unsigned node);
/* Runs the simulation for `ms` milliseconds of simulated time. */
void story_run_ms(struct story *s, uint64_t ms);

#endif
