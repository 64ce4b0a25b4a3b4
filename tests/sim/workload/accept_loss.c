/* accept.c: more was lost than can be survived, and an admin goes on with what is left, as the
 * README tells: what can't start gets a new folder, whoever has one is let in again, and a repair
 * is told to accept the loss.
 *
 * From then on all must be as after any other repair: replicas equal, every shard a vote, every
 * call answered; and what is left of a record is something that was written. */
#include "tests/sim/workload/accept_loss.h"

#include <errno.h>
#include <proto/map.h>

#include "tests/sim/check/medium_check.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/verdict.h"

enum { TRIES = 10, CALL_MS = 20000 };

/* --- Folders that are lost -------------------------------------------------------------------- */

static void renew(struct workload *w, struct node *node)
{
    if (node->up)
        node_kill(node);
    node_wipe(node);
    node_start(node);
    if (!node_wait_serving(node, 60 * SIM_S))
        sim_fail(w->sim, "beyond: %s doesn't start on a new folder: %s", node->name, node->failure);
}

static void readmit(struct workload *w, struct client_end *end, struct node *node)
{
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < TRIES && status != 0 && !w->sim->failed; tries++) {
        struct answer a = {0};
        int rc = answer_readmit(&a, end, node->name, CALL_MS);
        if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S))
            sim_fail(w->sim, "beyond: readmit of %s doesn't end (%d)", node->name, rc);
        status = a.status == -EALREADY ? 0 : a.status;
        answer_fini(&a);
        /* It was let in by a map that was passed over, and has held something since. */
        if (status == KHO_EINCARNATION)
            renew(w, node);
        cluster_run(w->cluster, SIM_S);
    }
    if (status != 0)
        sim_fail(w->sim, "beyond: %s can't be readmitted: %d", node->name, status);
}

static void let_in(struct workload *w, struct client_end *end, struct node *node)
{
    const struct map *map = workload_map(w);
    int index = workload_member(w, map, node);
    struct map_node told;
    if (map == NULL || index < 0)
        return;
    if (!node_serving(node))
        renew(w, node);
    map_node(map, (uint32_t)index, &told);
    if (!w->sim->failed && !kho_id_equal(&told.incarnation, &node->incarnation))
        readmit(w, end, node);
}

/* --- The loss --------------------------------------------------------------------------------- */

static void accept_loss(struct workload *w, struct client_end *end)
{
    const struct kho_repair_options options = {.struct_size = sizeof options, .accept_loss = 1};
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < TRIES && status != 0 && !w->sim->failed; tries++) {
        struct answer a = {0};
        int rc = answer_repair_with(&a, end, &options);
        if (rc != 0 || !answer_wait(&a, end, 600 * SIM_S))
            sim_fail(w->sim, "beyond: a repair that accepts the loss doesn't end (%d)", rc);
        status = a.status;
        sim_trace(w->sim, "accepted: %d, %llu episodes, %llu versions given up; %llu lost", status,
                  (unsigned long long)a.repair.episodes_accepted,
                  (unsigned long long)a.repair.records_accepted,
                  (unsigned long long)a.repair.records_lost);
        w->checked.accepted += a.repair.episodes_accepted;
        answer_fini(&a);
        cluster_run(w->cluster, SIM_S);
    }
    for (size_t i = 0; status != 0 && i < w->slot_count; i++)
        for (uint32_t k = 0; k < w->cluster->options.replicas; k++)
            (void)verdict_probe(w, &w->slots[i], k, &(struct wire_probe_answer){0});
    if (status != 0)
        sim_fail(w->sim, "beyond: the loss can't be accepted: %d", status);
}

/* Each key is there or not, and nobody has to guess. */
static void read_left(struct workload *w, struct client_end *end)
{
    for (size_t i = 0; i < w->slot_count && !w->sim->failed; i++) {
        const struct slot *slot = &w->slots[i];
        struct kho_item item = {.key = slot->bytes, .key_len = slot->len};
        struct answer a = {0};
        int rc = answer_records(&a, end, CLIENT_GET, slot->event ? "events" : "records", &item, 1,
                                CALL_MS);
        if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S) || a.count != 1)
            sim_fail(w->sim, "accepted: get of key %u doesn't end (%d)", slot->history_key, rc);
        else if (a.results[0].status == 0)
            value_check(w, slot, a.results[0].value, a.results[0].value_len);
        else if (a.results[0].status != KHO_ENOTFOUND)
            sim_fail(w->sim, "accepted: get of key %u fails: %d", slot->history_key,
                     a.results[0].status);
        answer_fini(&a);
    }
}

/* What was told before counts no more. */
static void begin_anew(struct workload *w)
{
    history_fini(&w->history);
    history_init(&w->history, w->sim);
    w->slot_count = w->plan.keys;
    for (size_t i = 0; i < w->slot_count; i++)
        w->slots[i].history_key = history_key(&w->history);
}

void verdict_accepted(struct workload *w, struct client_end *end)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++)
        let_in(w, end, &w->cluster->nodes[i]);
    /* What compaction meets only now is accepted as well; and a map may come late. */
    bool more = true;
    for (int round = 0; round < TRIES && more && !w->sim->failed; round++) {
        accept_loss(w, end);
        cluster_run(w->cluster, 30 * SIM_S);
        more = !w->sim->failed && verdict_wants_repair(w, end);
    }
    if (!w->sim->failed)
        verdict_verify(w, end);
    if (!w->sim->failed)
        medium_check_votes(w);
    if (!w->sim->failed)
        read_left(w, end);
    if (w->sim->failed)
        return;
    begin_anew(w);
    workload_put_all(w, end);
    if (!w->sim->failed)
        verdict_read_all(w, end, true);
    if (!w->sim->failed)
        check_history(&w->history);
}
