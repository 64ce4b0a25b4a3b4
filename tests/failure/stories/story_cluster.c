/* story_cluster.c: stories of a cluster whose client or first node fails (see cluster_rig.h). */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/disk/damage.h"

#include <errno.h>

/* Writes and reads records of all kinds, restarts a node in between, and replaces the client. */
void story_cluster_records(void)
{
    struct cluster_rig *t = cluster_rig_begin(NULL);
    failure_begin();
    cluster_rig_opened(t);
    uint32_t one = cluster_rig_put(t, "one", 100);
    cluster_rig_read_one(t, one, false);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < BATCH; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        cluster_rig_key_new(t, name, false);
    }
    cluster_rig_write_many(t, CLIENT_PUT, many, BATCH, 400);
    uint32_t event = cluster_rig_key_new(t, NULL, true);
    cluster_rig_key_new(t, NULL, true);
    cluster_rig_write_many(t, CLIENT_APPEND, event, 2, 64);
    uint32_t large = cluster_rig_put(t, "large", 700000);
    uint32_t middle = cluster_rig_put(t, "middle", 30000);
    cluster_rig_read_one(t, large, false);
    cluster_rig_read_one(t, middle, false);
    cluster_rig_write_rejected(t);
    cluster_rig_write_many(t, CLIENT_DEL, many, 3, 0);
    cluster_rig_write_many(t, CLIENT_PUT, one, 1, 300);
    for (uint32_t i = 0; i < 4; i++)
        cluster_rig_read_one(t, many + i, false);
    cluster_rig_list(t, false);
    cluster_rig_flush(t);
    cluster_rig_restart_node(t, 0, false, false);
    cluster_rig_write_many(t, CLIENT_PUT, many, 30, 150);
    cluster_rig_read_one(t, one, false);
    cluster_rig_read_one(t, large, false);
    cluster_rig_write_many(t, CLIENT_PUT, large, 1, 500000);
    cluster_rig_close_client(t);
    if (cluster_rig_ensure_client(t, false)) {
        cluster_rig_read_one(t, large, false);
        cluster_rig_read_one(t, event, false);
        cluster_rig_list(t, false);
    }
    cluster_rig_end(t);
}

/* Writes and reads records. One node misses two writes, and gets rewrite them while another node is
 * down. */
void story_cluster_ballots(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    struct cluster_rig *t = cluster_rig_begin(&options);
    failure_begin();
    uint32_t one = cluster_rig_put(t, "one", 100);
    uint32_t large = cluster_rig_put(t, "large", 300000);
    cluster_rig_write_many(t, CLIENT_APPEND, cluster_rig_key_new(t, NULL, true), 1, 64);
    cluster_rig_flush(t);
    node_kill(&t->cluster->nodes[1]);
    cluster_rig_write_many(t, CLIENT_PUT, large, 1, 280000);
    cluster_rig_write_many(t, CLIENT_DEL, one, 1, 0);
    cluster_rig_close_client(t);
    cluster_rig_restart_node(t, 1, true, true);
    node_kill(&t->cluster->nodes[2]);
    if (cluster_rig_ensure_client(t, false)) {
        cluster_rig_read_one(t, large, false);
        cluster_rig_read_one(t, one, false);
    }
    cluster_rig_end(t);
}

/* A service that may only read and list finishes the writes that one node has missed, while another
 * node is down. Both collections need rewrites. */
void story_cluster_attested(void)
{
    static struct fake_crypto service;
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    struct cluster_rig *t = cluster_rig_begin(&options);
    for (uint32_t collection = 1; collection <= CLUSTER_COLLECTIONS; collection++)
        cluster_rig_grant(t, "service", collection, KHO_RIGHT_LIST);
    uint32_t deleted = cluster_rig_put(t, "deleted", 100);
    cluster_rig_flush(t);
    node_kill(&t->cluster->nodes[1]);
    cluster_rig_write_many(t, CLIENT_DEL, deleted, 1, 0);
    uint32_t large = cluster_rig_put(t, "large", 700000);
    uint32_t event = cluster_rig_key_new(t, NULL, true);
    cluster_rig_write_many(t, CLIENT_APPEND, event, 1, 600000);
    cluster_rig_put(t, "listed", 100);
    cluster_rig_close_client(t);
    cluster_rig_restart_node(t, 1, true, true);
    node_kill(&t->cluster->nodes[2]);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "service", 0);
    t->client->crypto = &service.crypto;
    cluster_rig_ensure_client(t, true);
    failure_begin();
    cluster_rig_read_one(t, deleted, false);
    cluster_rig_read_one(t, large, false);
    cluster_rig_read_one(t, event, false);
    cluster_rig_list(t, false);
    failure_end();
    cluster_rig_close_client(t);
    t->client->crypto = &t->cluster->admin.crypto;
    cluster_rig_end(t);
}

/* Compares the values of the replicas, two of which differ for one key. */
void story_cluster_values(void)
{
    const struct kho_verify_deep_options options = {.collection = "records"};
    struct call_result a = {0};
    struct cluster_rig *t = cluster_rig_begin(NULL);
    cluster_rig_put(t, "large", 300000);
    cluster_rig_flush(t);
    raw_write(&t->cluster->nodes[0], "planted", "one", 1000, false);
    raw_write(&t->cluster->nodes[1], "planted", "two", 1000, false);
    failure_begin();
    int rc = submit_verify_deep(&a, t->client, &options);
    if (rc == 0 && !call_result_wait(&a, t->client, 700 * SIM_S))
        failure_violation("a comparison of values did not end");
    failure_check_status(rc != 0 ? rc : a.status, "a comparison of values");
    if (rc == 0 && a.status == 0 && a.checks[0].status == 0 && a.checks[1].status == 0 &&
        a.deep.conflict_count != 1)
        failure_violation("a complete comparison of values has found %zu conflicts",
                          a.deep.conflict_count);
    call_result_fini(&a);
    failure_end();
    for (unsigned i = 0; i < 3; i++)
        raw_write(&t->cluster->nodes[i], "planted", NULL, 1001, false);
    cluster_rig_end(t);
}

/* Runs admin calls: status, comparisons, creating a collection, readmitting a node, and repairs. */
void story_cluster_admin(void)
{
    struct cluster_rig *t = cluster_rig_begin(NULL);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        cluster_rig_key_new(t, name, false);
    }
    cluster_rig_write_many(t, CLIENT_PUT, many, 20, 200);
    uint32_t large = cluster_rig_put(t, "large", 300000);
    cluster_rig_flush(t);
    failure_begin();
    cluster_rig_status(t);
    cluster_rig_principals(t);
    cluster_rig_compare(t);
    cluster_rig_create(t, "more");
    cluster_rig_push(t);
    /* The second node loses its data directory, and repair copies the first node's data to it. */
    struct node *node = &t->cluster->nodes[1];
    node_kill(node);
    node_wipe(node);
    node_start(node);
    cluster_rig_check(t);
    node_wait_serving(node, 60 * SIM_S);
    cluster_rig_check(t);
    int rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 3 && rc != 0 && rc != -EALREADY; tries++)
        rc = cluster_rig_readmit(t, 1);
    cluster_rig_health(t); /* the readmitted node has damage markers, which this call fetches */
    cluster_rig_write_many(t, CLIENT_PUT, many, 5, 100);
    cluster_rig_repair(t);
    cluster_rig_repair(t);
    cluster_rig_read_one(t, large, false);
    cluster_rig_compare(t);
    if (rc != 0 && rc != -EALREADY) {
        failure_end();
        cluster_rig_restart_node(t, 0, true, true);
        cluster_rig_ensure_client(t, true);
        for (int tries = 0; tries < 20 && rc != 0 && rc != -EALREADY; tries++) {
            rc = cluster_rig_readmit(t, 1);
            cluster_run(t->cluster, SIM_S);
        }
        if (rc != 0 && rc != -EALREADY)
            failure_violation("cannot readmit a node after the failure ended: %d", rc);
    }
    cluster_rig_end(t);
}

/* Corrupts the first node's disk. The node restarts, is read and repaired, and its damage markers
 * are cleared. */
void story_cluster_damage(void)
{
    struct cluster_rig *t = cluster_rig_begin(NULL);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        cluster_rig_key_new(t, name, false);
    }
    cluster_rig_write_many(t, CLIENT_PUT, many, 20, 200);
    uint32_t large = cluster_rig_put(t, "large", 300000);
    uint32_t middle = cluster_rig_put(t, "middle", 30000);
    cluster_rig_flush(t);
    cluster_rig_restart_node(t, 0, false, true);
    cluster_rig_write_many(t, CLIENT_PUT, many, 10, 100);
    cluster_rig_flush(t);
    for (int i = 0; i < 4; i++)
        damage_flip(&t->sim, &t->sim.rng, t->cluster->nodes[0].disk);
    uint8_t *bytes = cluster_rig_value_bytes(21, 300000);
    damage_corrupt_bytes(&t->sim, t->cluster->nodes[0].disk, bytes + 100000, 64);
    free(bytes);
    failure_begin();
    cluster_rig_read_one(t, large, false);
    cluster_rig_restart_node(t, 0, true, false);
    cluster_rig_read_one(t, large, false);
    cluster_rig_read_one(t, middle, false);
    for (uint32_t i = 0; i < 3; i++)
        cluster_rig_read_one(t, many + i, false);
    cluster_rig_compare(t);
    cluster_rig_repair(t);
    cluster_rig_repair(t);
    cluster_rig_read_one(t, large, false);
    cluster_rig_write_many(t, CLIENT_PUT, many, 5, 150);
    cluster_rig_end(t);
}

/* Fetches pages until the feed has caught up, for at most `pages`, and sets a bit in *seen for each
 * of the keys "0" to "9" that they deliver. Returns true if it has caught up. */
static bool feed_follow(struct cluster_rig *t, struct kho_feed *feed, int pages, uint32_t *seen)
{
    bool caught_up = false;
    for (; pages > 0 && !caught_up; pages--) {
        struct call_result a = {0};
        int rc = submit_feed(&a, t->client, feed, 0);
        if (rc == 0 && !call_result_wait(&a, t->client, 60 * SIM_S))
            failure_violation("a page of a feed did not end");
        failure_check_status(rc != 0 ? rc : a.status, "a page of a feed");
        for (size_t i = 0; i < a.count; i++)
            *seen |= 1u << (*(const char *)a.results[i].key - '0');
        caught_up = a.list_done != 0;
        call_result_fini(&a);
    }
    return caught_up;
}

/* Follows a collection with small and large records, a deletion, and a write that only one replica
 * has. A page that fails must skip none of them. One feed has caught up before these writes. The
 * other starts afterwards, so its first round omits the deletion (R9.6). */
void story_cluster_feed(void)
{
    struct cluster_options options;
    struct kho_feed *feed = NULL, *early = NULL;
    uint32_t seen = 0, seen_early = 0;
    cluster_options_init(&options);
    struct cluster_rig *t = cluster_rig_begin(&options);
    if (client_feed_open(t->client->client, "records", NULL, (struct kho_feed_options){0},
                         &early) != 0 ||
        !feed_follow(t, early, 5, &seen_early))
        failure_violation("a feed of an empty collection has not caught up");
    cluster_rig_write_many(t, CLIENT_DEL, cluster_rig_put(t, "0", 100), 1, 0);
    cluster_rig_put(t, "1", 100);
    cluster_rig_put(t, "2", 300000);
    cluster_rig_put(t, "3", 100);
    cluster_rig_flush(t);
    cluster_run(t->cluster, SIM_S);
    struct node *node = &t->cluster->nodes[1];
    raw_write(node, "4", NULL, version_counter_at(node_now(node).wall_ms), false);
    failure_begin();
    int rc =
        client_feed_open(t->client->client, "records", NULL, (struct kho_feed_options){0}, &feed);
    failure_check_status(rc, "opening a feed");
    if (rc == 0)
        feed_follow(t, feed, 3, &seen);
    feed_follow(t, early, 3, &seen_early);
    failure_end();
    cluster_run(t->cluster, 5 * SIM_S);
    if (!feed_follow(t, early, 5, &seen_early) || (seen_early & 15) != 15)
        failure_violation("after the failure ended, the early feed has delivered the keys %#x",
                          seen_early);
    if (rc == 0 && (!feed_follow(t, feed, 5, &seen) || (seen & 15) != 14))
        failure_violation("after the failure ended, the feed has delivered the keys %#x", seen);
    cluster_rig_end(t);
}
