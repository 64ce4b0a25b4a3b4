/* story_members.c: machines join and leave while the client, or the first node, fails (tale.h). A
 * change that was broken off is gone on with by the same call. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

#include <errno.h>

enum { JOINS = 4, LEAVES = 1, NEXT_HOME = 2 };

static int change(struct tale *t, struct kho_node_change change)
{
    struct answer a = {0};
    change.struct_size = sizeof change;
    return tale_simple(t, &a, answer_member(&a, t->client, &change, 20000), "a change of nodes");
}

static int joins(struct tale *t, bool plan)
{
    char address[32];
    const char *name = t->cluster->nodes[JOINS].name;
    snprintf(address, sizeof address, "%s:%u", name, VNET_PORT + JOINS);
    return change(t, (struct kho_node_change){
                         .verb = KHO_NODE_ADD, .name = name, .address = address, .plan = plan});
}

static int leaves(struct tale *t, enum kho_node_verb verb)
{
    return change(t,
                  (struct kho_node_change){.verb = verb, .name = t->cluster->nodes[LEAVES].name});
}

/* The home is lost for good as far as the admin knows. */
static int home_moves(struct tale *t)
{
    return change(t, (struct kho_node_change){.verb = KHO_NODE_HOME,
                                              .name = t->cluster->nodes[NEXT_HOME].name,
                                              .force = 1});
}

/* All is well: each step is done until it has come through. */
static void finish(struct tale *t)
{
    int rc = KHO_EMOVING;
    tale_client_there(t, true);
    tale_node_again(t, 0, true, true);
    cluster_run(t->cluster, 5 * SIM_S);
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        tale_repair(t);
        rc = home_moves(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("the home can't be moved when all is well: %d", rc);
    rc = KHO_EMOVING;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        tale_repair(t);
        rc = joins(t, false);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("a node can't be added when all is well: %d", rc);
    rc = KHO_EMOVING;
    for (int tries = 0; tries < 20 && rc != 0 && rc != -ENOENT; tries++) {
        tale_repair(t);
        leaves(t, KHO_NODE_DRAIN);
        tale_repair(t);
        rc = leaves(t, KHO_NODE_REMOVE);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0 && rc != -ENOENT)
        failure_violation("a node can't be removed when all is well: %d", rc);
}

void story_cluster_members(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 5;
    options.spares = 1;
    struct tale *t = tale_begin(&options);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        tale_key_new(t, name, false);
    }
    tale_write_many(t, CLIENT_PUT, many, 20, 200);
    tale_flush(t);
    failure_begin();
    joins(t, true);
    joins(t, false);
    tale_write_many(t, CLIENT_PUT, many, 5, 100);
    tale_repair(t);
    leaves(t, KHO_NODE_DRAIN);
    tale_write_many(t, CLIENT_PUT, many + 5, 5, 100);
    tale_read_one(t, many, false);
    tale_repair(t);
    leaves(t, KHO_NODE_REMOVE);
    node_kill(&t->cluster->nodes[0]);
    home_moves(t);
    tale_node_again(t, 0, true, false);
    tale_write_many(t, CLIENT_PUT, many, 5, 100);
    tale_read_one(t, many, false);
    failure_end();
    finish(t);
    tale_end(t);
}
