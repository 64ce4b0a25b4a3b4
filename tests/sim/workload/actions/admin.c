/* admin.c: what an admin does while faults are injected: repairs, creating, dropping and replacing
 * collections, readmitting nodes, and restoring a node that refuses to start.
 *
 * During faults such a call may fail. It must only complete and preserve all guarantees about
 * records. */
#include "tests/sim/workload/actions/admin.h"

#include "tests/sim/disk/medium_file.h"
#include <errno.h>
#include <internal/base/family.h>

#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/actions/membership.h"

struct admin_action {
    struct call_result result;
    struct workload *w;
    enum kho_node_verb verb; /* for CLIENT_MEMBER */
    uint64_t change_id;      /* id of the call in map_changes.h */
    bool to_etcd;            /* for CLIENT_SET_AUTHORITY */
    bool node_in_client_map; /* for CLIENT_MEMBER: the client's map contains the node */
    bool is_slip;            /* the rules of names forbid the call (R14.13) */
};

struct sim_client *admin_pick_client(struct workload *w)
{
    struct sim_client *sim_client =
        &w->cluster->clients[w->plan.first_admin + rng_below(&w->admin_rng, w->plan.admins)];
    return sim_client->client != NULL ? sim_client : NULL;
}

/* Fails the run on errors that an admin must never see:
 * - A create or remove must not fail with "already exists" or "not found" unless another call
 *   caused that. This would happen if it retried after a lost response and found its own change.
 * - The rules of names refuse each slip, and nothing else.
 * - KHO_EEPOCHOLD is internal to the client.
 * - etcd never loses the map, so KHO_EETCDMAP is allowed only after a wipe: a wiped node may have
 *   handed the authority to etcd without any other node knowing. */
static void admin_call_check(const struct admin_action *admin_call,
                             const struct call_result *result)
{
    struct workload *w = admin_call->w;
    if (!result->crashed && result->status == (admin_call->is_slip ? 0 : -ENOTUNIQ))
        sim_fail(w->sim, "an admin's call with verb %d is %s", (int)result->verb,
                 admin_call->is_slip ? "a slip, but succeeds" : "refused for its name");

    bool already_exists = !admin_call->is_slip && result->verb == CLIENT_COLLECTION_CREATE &&
                          result->status == KHO_ECOLLECTIONEXISTS;
    bool already_removed = result->verb == CLIENT_MEMBER && admin_call->verb == KHO_NODE_REMOVE &&
                           admin_call->node_in_client_map && result->status == -ENOENT;
    bool change = result->verb >= CLIENT_COLLECTION_CREATE && result->verb <= CLIENT_SET_AUTHORITY;
    bool wiped = w->sim->faults[SIM_FAULT_wipe] + w->sim->faults[SIM_FAULT_manifest_corrupt] +
                     w->sim->faults[SIM_FAULT_emptied] >
                 0;
    bool lost = result->status == KHO_EETCDMAP && !wiped;
    if (change && (result->status == KHO_EEPOCHOLD || lost))
        sim_fail(w->sim, "an admin call fails with %s (verb %d)", kho_error_name(result->status),
                 (int)result->verb);
    if (!result->crashed && (already_exists || already_removed) &&
        map_changes_is_sole_writer(&w->map_changes, admin_call->change_id))
        sim_fail(w->sim, "an admin's %s fails because the object is %s, but no other call did that",
                 already_exists ? "create" : "remove",
                 already_exists ? "already there" : "already gone");
}

/* Returns true if the call, an undrain or a remove, may have cancelled a rebalance in a way that
 * needs a further rebalance. That is the case if it reported partitions that are still to be moved,
 * or if its outcome is unknown. */
static bool may_need_another_rebalance(enum kho_node_verb verb, const struct call_result *result)
{
    if (verb == KHO_NODE_SET_REPLICAS)
        return true; /* it never moves the old replicas, and can cancel a round that did */
    if (verb != KHO_NODE_UNDRAIN && verb != KHO_NODE_REMOVE)
        return false;
    if (result->crashed)
        return true;
    if (result->status == 0)
        return result->node_change.partitions_left > 0;
    return result->status != KHO_EREBALANCING && result->status != -EBUSY &&
           result->status != -ENOENT && result->status != -EINVAL;
}

static void admin_call_done(struct call_result *result, void *arg)
{
    struct admin_action *admin_call = arg;
    struct workload *w = admin_call->w;
    bool readmit = result->verb == CLIENT_READMIT;
    bool readmitted = !result->crashed && (result->status == 0 || result->status == -EALREADY);
    bool member = result->verb == CLIENT_MEMBER && !result->crashed;
    int status = result->status;
    enum kho_node_verb verb = admin_call->verb;
    w->admin_calls--;
    sim_trace(w->sim, "admin: call with verb %d ends with status %d", (int)result->verb,
              result->status);
    admin_call_check(admin_call, result);
    if (!result->crashed && result->status == 0)
        map_changes_succeeded(&w->map_changes, admin_call->change_id);
    if (result->verb == CLIENT_SET_AUTHORITY && !result->crashed && result->status == 0)
        sim_fault(w->sim,
                  admin_call->to_etcd ? SIM_FAULT_authority_to_etcd : SIM_FAULT_authority_to_node);
    w->rolled_back |= may_need_another_rebalance(verb, result);
    call_result_fini(result);
    free(admin_call);
    if (member)
        membership_changed(w, verb, status);
    if (readmit && readmitted)
        w->readmit_pending = false;
    else if (readmit && !w->faults_stopped)
        admin_readmit_soon(w);
}

static struct admin_action *admin_call_make(struct workload *w)
{
    struct admin_action *admin_call = calloc(1, sizeof *admin_call);
    KHO_ASSERT(admin_call != NULL);
    admin_call->w = w;
    admin_call->result.on_done = admin_call_done;
    admin_call->result.arg = admin_call;
    admin_call->change_id = map_changes_begin(&w->map_changes);
    w->admin_calls++;
    return admin_call;
}

/* Frees the call if its submission failed. Returns true if it has started. */
static bool admin_call_check_started(struct admin_action *admin_call, int rc)
{
    if (rc == 0)
        return true;
    admin_call->w->admin_calls--;
    free(admin_call);
    return false;
}

void admin_repair(struct workload *w)
{
    struct sim_client *sim_client = admin_pick_client(w);
    if (sim_client == NULL || w->admin_calls >= w->plan.admin_calls_max)
        return;
    sim_trace(w->sim, "admin: client %u repairs", sim_client->index);
    sim_fault(w->sim, SIM_FAULT_repair);
    struct admin_action *admin_call = admin_call_make(w);
    admin_call_check_started(admin_call, submit_repair(&admin_call->result, sim_client, NULL));
}

/* Gives "records" the compression that the newest map does not. */
static void toggle_compression(struct workload *w, struct sim_client *sim_client)
{
    const struct map *map = workload_newest_map(w);
    bool zstd = map == NULL || !map_collection_is_zstd(map, 1);
    const struct kho_collection_info settings = {
        .name = "records", .compression = zstd ? KHO_COMPRESSION_ZSTD : KHO_COMPRESSION_LZ4};
    sim_trace(w->sim, "admin: client %u sets the compression to %s", sim_client->index,
              zstd ? "zstd" : "lz4");
    struct admin_action *admin_call = admin_call_make(w);
    admin_call_check_started(admin_call,
                             submit_collection_set(&admin_call->result, sim_client, &settings,
                                                   KHO_SET_COMPRESSION, w->plan.deadline_ms));
}

/* Creates a collection. It is a copy, unless `original` is NULL. */
static void collection_create(struct workload *w, struct sim_client *sim_client, const char *name,
                              const char *original)
{
    struct kho_collection_info settings = {.name = name, .separator = -1};
    if (original != NULL)
        settings.dataset =
            family_copy_id(name_default_dataset(w->cluster->id.bytes, name_hash(original)), 2);
    struct admin_action *admin_call = admin_call_make(w);
    map_changes_add(&w->map_changes, MAP_FIELD_COLLECTION, name, 1);
    admin_call_check_started(admin_call,
                             submit_collection_create_with(&admin_call->result, sim_client,
                                                           &settings, w->plan.deadline_ms));
}

/* Drops a collection. Some puts, and a grant for the hostile client, may still be in flight when
 * the drop takes effect. */
static void collection_drop(struct workload *w, struct sim_client *sim_client, const char *name)
{
    const struct map *map = workload_newest_map(w);
    int index = map != NULL ? map_collection_by_name(map, name) : -1;
    struct kho_item items[8];
    for (size_t i = 0; i < KHO_COUNT_OF(items); i++)
        items[i] = (struct kho_item){
            .key = &"ABCDEFGH"[i], .key_len = 1, .value = "gone soon", .value_len = 9};
    struct admin_action *admin_call = admin_call_make(w);
    admin_call_check_started(admin_call,
                             submit_records(&admin_call->result, sim_client, CLIENT_PUT, name,
                                            items, KHO_COUNT_OF(items), w->plan.deadline_ms));
    if (w->grants != NULL && index >= 0) {
        struct map_collection collection;
        map_collection(map, (uint32_t)index, &collection);
        const struct kho_security_change grant = {
            .action = KHO_SECURITY_GRANT,
            .grant = {SPY_SERVICE, SPY_PURPOSE, collection.id, KHO_RIGHT_LIST, FAKE_FOREVER_S}};
        admin_call = admin_call_make(w);
        admin_call_check_started(admin_call, submit_security_change(&admin_call->result, sim_client,
                                                                    &grant, w->plan.deadline_ms));
    }
    admin_call = admin_call_make(w);
    map_changes_add(&w->map_changes, MAP_FIELD_COLLECTION, name, 0);
    admin_call_check_started(admin_call, submit_collection_drop(&admin_call->result, sim_client,
                                                                name, w->plan.deadline_ms));
}

static void collection_take_over(struct workload *w, struct sim_client *sim_client,
                                 const char *from, const char *name)
{
    struct admin_action *admin_call = admin_call_make(w);
    map_changes_add(&w->map_changes, MAP_FIELD_COLLECTION, name, 1);
    if (!map_is_trash_name(from))
        map_changes_add(&w->map_changes, MAP_FIELD_COLLECTION, from, 0);
    admin_call_check_started(admin_call,
                             submit_collection_rename(&admin_call->result, sim_client, from, name,
                                                      true, w->plan.deadline_ms));
}

/* Tries to replace "records" with the unrelated `name`, and to create unrelated records under the
 * name that the copy `next` has given up. Each needs a client whose map shows it to be a slip. */
static void collection_slip(struct workload *w, struct sim_client *sim_client, const char *name,
                            const char *next)
{
    const struct map *map = client_map(sim_client->client);
    if (map == NULL)
        return;

    const bool is_given_up = name_rows_find(map->names, name_hash(next)) < map->names.count;
    if (map_collection_by_name(map, name) >= 0) {
        struct admin_action *slip = admin_call_make(w);
        slip->is_slip = true;
        admin_call_check_started(slip,
                                 submit_collection_rename(&slip->result, sim_client, name,
                                                          "records", true, w->plan.deadline_ms));
    }
    if (is_given_up) {
        struct admin_action *slip = admin_call_make(w);
        slip->is_slip = true;
        admin_call_check_started(
            slip, submit_collection_create(&slip->result, sim_client, next, w->plan.deadline_ms));
    }
}

/* Brings a collection with this former name back from the trash, or deletes it there. */
static void collection_leave_trash(struct workload *w, struct sim_client *sim_client,
                                   const char *name, bool undrop)
{
    const struct map *map = workload_newest_map(w);
    struct map_collection entry = {.id = 0};
    for (uint32_t i = 0;
         map != NULL && i < map->collection_count && strcmp(entry.former_name, name) != 0; i++)
        map_collection(map, i, &entry);
    if (strcmp(entry.former_name, name) != 0)
        return;
    if (undrop) {
        collection_take_over(w, sim_client, entry.name, name);
        return;
    }
    struct admin_action *admin_call = admin_call_make(w);
    admin_call_check_started(admin_call, submit_collection_delete(&admin_call->result, sim_client,
                                                                  entry.name, w->plan.deadline_ms));
}

/* Takes the next step in the life of a collection whose records are not in the history. It does not
 * wait for the previous step. In a run with zstd, a change of the compression sometimes takes its
 * place. */
void admin_create_or_drop_collection(struct workload *w)
{
    enum { CREATE, DROP, CREATE_NEXT, UNDROP, TAKE_OVER, DELETE, STEPS };
    struct sim_client *sim_client = admin_pick_client(w);
    char name[16], next[16];
    if (sim_client == NULL || w->admin_calls >= w->plan.admin_calls_max ||
        w->collection_changes == (w->cluster->etcd != NULL ? 96 : 24))
        return;
    if (w->cluster->options.zstd && rng_below(&w->admin_rng, 3) == 0) {
        toggle_compression(w, sim_client);
        return;
    }
    uint32_t step = w->collection_changes % STEPS, number = w->collection_changes++ / STEPS;
    snprintf(name, sizeof name, "more-%u", number);
    snprintf(next, sizeof next, "next-%u", number);
    sim_trace(w->sim, "admin: client %u takes step %u with collection %s", sim_client->index, step,
              name);
    sim_fault(w->sim, SIM_FAULT_collection);
    if (step == DELETE)
        collection_slip(w, sim_client, name, next);

    if (step == CREATE)
        collection_create(w, sim_client, name, NULL);
    else if (step == CREATE_NEXT)
        collection_create(w, sim_client, next, name);
    else if (step == DROP)
        collection_drop(w, sim_client, name);
    else if (step == TAKE_OVER)
        collection_take_over(w, sim_client, next, name);
    else if (rng_below(&w->admin_rng, 3) != 0) /* otherwise it stays in the trash */
        collection_leave_trash(w, sim_client, name, step == UNDROP);
}

/* Makes etcd the map authority. If it already is, this usually chooses a node instead. */
void admin_set_authority(struct workload *w)
{
    struct sim_client *sim_client = admin_pick_client(w);
    const struct map *map = workload_newest_map(w);
    struct map_node authority;
    if (sim_client == NULL || map == NULL || w->admin_calls >= w->plan.admin_calls_max)
        return;
    map_node(map, (uint32_t)rng_below(&w->admin_rng, map->node_count), &authority);
    bool to_etcd = !map_in_etcd(map) || rng_below(&w->admin_rng, 4) == 0;
    sim_trace(w->sim, "admin: client %u makes %s the map authority", sim_client->index,
              to_etcd ? "etcd" : authority.name);
    struct admin_action *admin_call = admin_call_make(w);
    admin_call->to_etcd = to_etcd;
    map_changes_add(&w->map_changes, MAP_FIELD_ETCD, NULL, to_etcd);
    admin_call_check_started(admin_call, submit_set_authority(&admin_call->result, sim_client,
                                                              to_etcd ? NULL : authority.name,
                                                              w->plan.deadline_ms));
}

static void record_membership_change(struct workload *w, const struct kho_node_change *change)
{
    struct map_changes *changes = &w->map_changes;
    const char *joining = change->verb == KHO_NODE_ADD ? change->name : change->replacement;
    switch (change->verb) {
    case KHO_NODE_ADD:
    case KHO_NODE_REPLACE:
        map_changes_add(changes, MAP_FIELD_NODE, joining, 1);
        map_changes_add(changes, MAP_FIELD_DRAINS, joining, 0);
        map_changes_add(changes, MAP_FIELD_WEIGHT, joining, change->weight);
        if (change->verb == KHO_NODE_REPLACE)
            map_changes_add(changes, MAP_FIELD_DRAINS, change->name, 1);
        break;
    case KHO_NODE_REMOVE:
        map_changes_add(changes, MAP_FIELD_NODE, change->name, 0);
        break;
    case KHO_NODE_DRAIN:
    case KHO_NODE_UNDRAIN:
        map_changes_add(changes, MAP_FIELD_DRAINS, change->name, change->verb == KHO_NODE_DRAIN);
        break;
    case KHO_NODE_SET:
        map_changes_add(changes, MAP_FIELD_WEIGHT, change->name, change->weight);
        break;
    default:
        break;
    }
}

void admin_submit_node_change(struct workload *w, struct sim_client *sim_client,
                              const struct kho_node_change *change)
{
    struct admin_action *admin_call = admin_call_make(w);
    const struct map *map = client_map(sim_client->client);
    admin_call->verb = change->verb;
    admin_call->node_in_client_map =
        map != NULL && change->name != NULL && map_node_by_name(map, change->name) >= 0;
    for (const struct kho_node_change *one = change; one != NULL; one = one->next)
        record_membership_change(w, one);
    admin_call_check_started(admin_call, submit_node_change(&admin_call->result, sim_client, change,
                                                            w->plan.deadline_ms));
}

static void readmit_try(void *owner, uint64_t arg)
{
    struct workload *w = owner;
    (void)arg;
    if (w->faults_stopped || w->sim->failed)
        return;
    membership_update(w);
    if (!w->readmit_pending)
        return;
    struct sim_client *sim_client = admin_pick_client(w);
    if (sim_client == NULL) {
        admin_readmit_soon(w);
        return;
    }
    struct admin_action *admin_call = admin_call_make(w);
    if (!admin_call_check_started(admin_call,
                                  submit_readmit(&admin_call->result, sim_client,
                                                 w->cluster->nodes[w->weak_node].name, 3000)))
        admin_readmit_soon(w);
}

void admin_readmit_soon(struct workload *w)
{
    sim_after(w->sim, 1 + rng_below(&w->admin_rng, 500 * SIM_MS), readmit_try, w, 0);
}

bool admin_may_wipe(const struct workload *w)
{
    const struct node *node = &w->cluster->nodes[w->weak_node];
    return w->wipe_count < 3 && !w->readmit_pending && w->corrupt_file == 0 && w->faulty_node < 0 &&
           node_serving(node) && workload_map_index(w, workload_newest_map(w), node) >= 0;
}

void admin_wipe_weak_node(struct workload *w)
{
    struct node *node = &w->cluster->nodes[w->weak_node];
    if (!admin_may_wipe(w))
        return;
    node_kill(node);
    node_wipe(node);
    node_start(node);
    sim_fault(w->sim, SIM_FAULT_wipe);
    w->wipe_count++;
    w->readmit_pending = true;
    admin_readmit_soon(w);
}

/* --- A node that refuses to start --------------------------------------------------------------
 */

const struct map *admin_map_from_other_node(const struct workload *w, uint64_t epoch)
{
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        for (uint32_t s = 0;
             (int32_t)n != w->weak_node && node_serving(node) && s < node->shard_count; s++) {
            const struct map *map = shard_map(node->shards[s].shard);
            if (map != NULL && map->epoch >= epoch)
                return map;
        }
    }
    return NULL;
}

/* Replaces each damaged map file of the node. */
static void replace_damaged_maps(struct node *node, const struct map *map)
{
    uint64_t len = kho_round_up(map->length, 4096);
    uint8_t *bytes = calloc(1, len);
    KHO_ASSERT(bytes != NULL);
    memcpy(bytes, map->bytes, map->length);
    for (uint32_t i = 0; i < node->shard_count; i++)
        if (node->shards[i].corrupt_file == FILE_MAP)
            vdisk_put_file(node->shards[i].disk, (struct file_name){.kind = FILE_MAP}, bytes, len);
    free(bytes);
}

/* A secured node accepts a copy only of the map that it had. */
static bool accepts_copy(const struct node *node, const struct map *map)
{
    for (uint32_t i = 0; node->crypto != NULL && i < node->shard_count; i++) {
        const struct medium_owner owner = {
            .incarnation = node->incarnation, .shard = i, .keyring = &node->keyring};
        if (node->shards[i].corrupt_file == FILE_MAP &&
            !medium_manifest_records_map(node->shards[i].disk, &owner,
                                         (struct crypto_bytes){map->bytes, map->length}))
            return false;
    }
    return true;
}

/* Fixes the weak node, whose manifest or map was damaged, and starts it. A damaged map is replaced
 * with another node's copy if possible; otherwise the node is reinitialised. Returns false if the
 * node has not yet refused to start, or if it needs a map and no serving node has one to copy. */
static bool apply_remedy(struct workload *w)
{
    struct node *node = &w->cluster->nodes[w->weak_node];
    const struct map *map = admin_map_from_other_node(w, w->corrupt_epoch);
    if (node_serving(node)) { /* a power cut has undone the damage */
        w->corrupt_file = 0;
        return true;
    }
    if (node->up || (w->corrupt_file == FILE_MAP && map == NULL))
        return false;
    sim_trace(w->sim, "admin: applies the remedy that %s names: %s", node->name, node->failure);
    if (w->corrupt_file == FILE_MAP && accepts_copy(node, map)) {
        replace_damaged_maps(node, map);
    } else {
        node_wipe(node);
        w->readmit_pending = true;
    }
    w->corrupt_file = 0;
    node_start(node);
    return true;
}

static void restore_try(void *owner, uint64_t round)
{
    struct workload *w = owner;
    if (w->faults_stopped || w->sim->failed || w->round != round || w->corrupt_file == 0)
        return;
    if (!apply_remedy(w))
        sim_after(w->sim, 100 * SIM_MS, restore_try, w, round);
    else if (w->readmit_pending)
        admin_readmit_soon(w);
}

void admin_restore_soon(struct workload *w, enum file_kind kind, uint64_t epoch)
{
    w->wipe_count++;
    w->corrupt_file = (uint8_t)kind;
    w->corrupt_epoch = epoch;
    sim_after(w->sim, 500 * SIM_MS, restore_try, w, w->round);
}

void admin_restore(struct workload *w)
{
    for (int ms = 0; w->corrupt_file != 0 && ms < 900000 && !w->sim->failed; ms += 10)
        if (!apply_remedy(w))
            cluster_run(w->cluster, 10 * SIM_MS);
    if (w->corrupt_file != 0 && !w->sim->failed)
        sim_fail(w->sim, "%s has a damaged manifest or map, and was not restored within 15 minutes",
                 w->cluster->nodes[w->weak_node].name);
}

void admin_readmit(struct workload *w, struct sim_client *sim_client)
{
    int status = 0;
    membership_update(w);
    for (int tries = 0; tries < 10 && w->readmit_pending && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_readmit(&result, sim_client, w->cluster->nodes[w->weak_node].name, 20000);
        if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S)) {
            sim_fail(w->sim, "readmit does not complete (submit returned %d)", rc);
            return;
        }
        status = result.status;
        /* -EALREADY means that the node is already admitted, and -ENOENT that it has left the
         * cluster. */
        w->readmit_pending = status != 0 && status != -EALREADY && status != -ENOENT;
        call_result_fini(&result);
        if (status == KHO_EINCARNATION && tries == 4) {
            /* The node holds a map that readmitted it, but the other nodes never got that map,
             * because one of them was down. No other map accepts the node's data directory now, so
             * it must be reinitialised again. */
            struct node *node = &w->cluster->nodes[w->weak_node];
            node_kill(node);
            node_wipe(node);
            node_start(node);
        }
        cluster_run(w->cluster, SIM_S);
        membership_update(w); /* a change in flight may have removed the node */
    }
    if (w->readmit_pending)
        sim_fail(w->sim, "%s can't be readmitted: %d", w->cluster->nodes[w->weak_node].name,
                 status);
}
