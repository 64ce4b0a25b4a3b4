/* story_members.c: nodes join and leave while the client or the first node fails (see
 * cluster_rig.h). If a failure interrupts a membership change, repeating the same call must resume
 * it. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

#include <errno.h>

enum { JOINS = 4, LEAVES = 1, NEXT_AUTHORITY = 2 };

static int change(struct cluster_rig *t, struct kho_node_change change)
{
    struct call_result a = {0};
    return cluster_rig_wait(t, &a, submit_node_change(&a, t->client, &change, 20000),
                            "a membership change");
}

static int joins(struct cluster_rig *t, bool plan)
{
    char address[32];
    const char *name = t->cluster->nodes[JOINS].name;
    snprintf(address, sizeof address, "%s:%u", name, VNET_PORT + JOINS);
    return change(t, (struct kho_node_change){
                         .verb = KHO_NODE_ADD, .name = name, .address = address, .plan = plan});
}

static int leaves(struct cluster_rig *t, enum kho_node_verb verb)
{
    return change(t,
                  (struct kho_node_change){.verb = verb, .name = t->cluster->nodes[LEAVES].name});
}

/* Forces a new map authority, as an admin would if the old one seemed permanently lost. */
static int move_authority(struct cluster_rig *t)
{
    return change(t, (struct kho_node_change){.verb = KHO_NODE_SET_AUTHORITY,
                                              .name = t->cluster->nodes[NEXT_AUTHORITY].name,
                                              .force = 1});
}

/* Repeats each change until it succeeds, now that no failure is injected. */
static void finish(struct cluster_rig *t)
{
    int rc = KHO_EREBALANCING;
    cluster_rig_ensure_client(t, true);
    cluster_rig_restart_node(t, 0, true, true);
    cluster_run(t->cluster, 5 * SIM_S);
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        cluster_rig_repair(t);
        rc = move_authority(t);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("cannot change the map authority after the failure ended: %d", rc);
    rc = KHO_EREBALANCING;
    for (int tries = 0; tries < 20 && rc != 0; tries++) {
        cluster_rig_repair(t);
        rc = joins(t, false);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0)
        failure_violation("cannot add a node after the failure ended: %d", rc);
    rc = KHO_EREBALANCING;
    for (int tries = 0; tries < 20 && rc != 0 && rc != -ENOENT; tries++) {
        cluster_rig_repair(t);
        leaves(t, KHO_NODE_DRAIN);
        cluster_rig_repair(t);
        rc = leaves(t, KHO_NODE_REMOVE);
        cluster_run(t->cluster, SIM_S);
    }
    if (rc != 0 && rc != -ENOENT)
        failure_violation("cannot remove a node after the failure ended: %d", rc);
}

void story_cluster_members(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 5;
    options.standbys = 1;
    struct cluster_rig *t = cluster_rig_begin(&options);
    uint32_t many = t->key_count;
    for (uint32_t i = 0; i < 20; i++) {
        char name[16];
        snprintf(name, sizeof name, "many-%u", i);
        cluster_rig_key_new(t, name, false);
    }
    cluster_rig_write_many(t, CLIENT_PUT, many, 20, 200);
    cluster_rig_flush(t);
    failure_begin();
    joins(t, true);
    joins(t, false);
    cluster_rig_write_many(t, CLIENT_PUT, many, 5, 100);
    cluster_rig_repair(t);
    leaves(t, KHO_NODE_DRAIN);
    cluster_rig_write_many(t, CLIENT_PUT, many + 5, 5, 100);
    cluster_rig_read_one(t, many, false);
    cluster_rig_repair(t);
    leaves(t, KHO_NODE_REMOVE);
    node_kill(&t->cluster->nodes[0]);
    move_authority(t);
    cluster_rig_restart_node(t, 0, true, false);
    cluster_rig_write_many(t, CLIENT_PUT, many, 5, 100);
    cluster_rig_read_one(t, many, false);
    failure_end();
    finish(t);
    cluster_rig_end(t);
}
