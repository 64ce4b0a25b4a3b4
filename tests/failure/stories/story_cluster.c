/* story_cluster.c: what is told of a cluster whose client, or whose first node, fails (tale.h). */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

#include "tests/sim/disk/damage.h"

#include <errno.h>

/* Records of all kinds, a node that starts anew among them, a client that closes and another. */
void story_cluster_records(void)
{
    struct tale *t = tale_begin(NULL);
    failure_begin();
    tale_opened(t);
    uint32_t one = tale_put(t, "one", 100);
    tale_read_one(t, one, false);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < BATCH; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        tale_key_new(t, name, false);
    }
    tale_write_many(t, CLIENT_PUT, many, BATCH, 400);
    uint32_t event = tale_key_new(t, NULL, true);
    tale_key_new(t, NULL, true);
    tale_write_many(t, CLIENT_APPEND, event, 2, 64);
    uint32_t large = tale_put(t, "large", 700000);
    uint32_t middle = tale_put(t, "middle", 30000);
    tale_read_one(t, large, false);
    tale_read_one(t, middle, false);
    tale_refused(t);
    tale_write_many(t, CLIENT_DEL, many, 3, 0);
    tale_write_many(t, CLIENT_PUT, one, 1, 300);
    for (uint32_t i = 0; i < 4; i++)
        tale_read_one(t, many + i, false);
    tale_list(t, false);
    tale_flush(t);
    tale_node_again(t, 0, false, false);
    tale_write_many(t, CLIENT_PUT, many, 30, 150);
    tale_read_one(t, one, false);
    tale_read_one(t, large, false);
    tale_write_many(t, CLIENT_PUT, large, 1, 500000);
    tale_client_closes(t);
    if (tale_client_there(t, false)) {
        tale_read_one(t, large, false);
        tale_read_one(t, event, false);
        tale_list(t, false);
    }
    tale_end(t);
}

/* What an admin does: status, comparisons, a new collection, a node let in anew, repairs. */
void story_cluster_admin(void)
{
    struct tale *t = tale_begin(NULL);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        tale_key_new(t, name, false);
    }
    tale_write_many(t, CLIENT_PUT, many, 20, 200);
    uint32_t large = tale_put(t, "large", 300000);
    tale_flush(t);
    failure_begin();
    tale_status(t);
    tale_compare(t, CLIENT_DIGESTS);
    tale_compare(t, CLIENT_VERIFY);
    tale_create(t, "more");
    tale_push(t);
    /* The second node loses its folder; the first copies to it. */
    struct node *node = &t->cluster->nodes[1];
    node_kill(node);
    node_wipe(node);
    node_start(node);
    tale_look(t);
    node_wait_serving(node, 60 * SIM_S);
    tale_look(t);
    int rc = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < 3 && rc != 0 && rc != -EALREADY; tries++)
        rc = tale_readmit(t, 1);
    tale_write_many(t, CLIENT_PUT, many, 5, 100);
    tale_repair(t);
    tale_repair(t);
    tale_read_one(t, large, false);
    tale_compare(t, CLIENT_VERIFY);
    if (rc != 0 && rc != -EALREADY) {
        failure_end();
        tale_node_again(t, 0, true, true);
        tale_client_there(t, true);
        for (int tries = 0; tries < 20 && rc != 0 && rc != -EALREADY; tries++) {
            rc = tale_readmit(t, 1);
            cluster_run(t->cluster, SIM_S);
        }
        if (rc != 0 && rc != -EALREADY)
            failure_violation("a node can't be let in when all is well: %d", rc);
    }
    tale_end(t);
}

/* The first node's disk rots: it starts, is read, repaired, and its episodes are closed. */
void story_cluster_damage(void)
{
    struct tale *t = tale_begin(NULL);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        tale_key_new(t, name, false);
    }
    tale_write_many(t, CLIENT_PUT, many, 20, 200);
    uint32_t large = tale_put(t, "large", 300000);
    uint32_t middle = tale_put(t, "middle", 30000);
    tale_flush(t);
    tale_node_again(t, 0, false, true);
    tale_write_many(t, CLIENT_PUT, many, 10, 100);
    tale_flush(t);
    for (int i = 0; i < 4; i++)
        damage_flip(&t->sim, &t->sim.dice, t->cluster->nodes[0].disk);
    uint8_t *bytes = tale_value_bytes(21, 300000);
    damage_rot(&t->sim, t->cluster->nodes[0].disk, bytes + 100000, 64);
    free(bytes);
    failure_begin();
    tale_read_one(t, large, false);
    tale_node_again(t, 0, true, false);
    tale_read_one(t, large, false);
    tale_read_one(t, middle, false);
    for (uint32_t i = 0; i < 3; i++)
        tale_read_one(t, many + i, false);
    tale_compare(t, CLIENT_VERIFY);
    tale_repair(t);
    tale_repair(t);
    tale_read_one(t, large, false);
    tale_write_many(t, CLIENT_PUT, many, 5, 150);
    tale_end(t);
}
