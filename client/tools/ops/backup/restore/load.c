/* load.c: see load.h. The points are read from the oldest to the newest. Each lane takes the next
 * block, and has several in flight. A write that fails with a transient error is repeated a few
 * times. The journal has the position before the oldest block in flight, so it does not depend on
 * the lanes.
 *
 * In another order, a restore that takes over a day could purge a tombstone before the key's older
 * record arrives, and the deleted record would reappear. A stalled lane cannot cause that, because
 * its blocks expire after an hour (copy_wait()).
 *
 * An incremental point has no deletions for the chunks of the objects that it replaces. So its
 * heads are read first, and the older versions of those objects are left out. */
#include "client/tools/ops/backup/restore/load.h"

#include "client/lib/object/key.h"
#include "client/tools/ops/backup/repository/review_mark.h"
#include "client/tools/ops/backup/restore/erased.h"
#include "client/tools/ops/backup/restore/restore_room.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/audit_pacer.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/copy/allowance.h"
#include "client/tools/ops/copy/copy.h"

enum { BLOCKS_MIN = 8, BLOCKS_MAX = KHO_BATCH_MAX / POINT_BLOCK_RECORDS, CHECKPOINT_S = 2 };
enum { WAIT_MS = 10 };
enum { LOAD_LANE_BYTES = 256 << 20 };
enum { LANE_WORTHY_BYTES = 4 << 20 }; /* by default, a smaller chain needs no lanes */

struct slot {
    struct point_block block;
    struct restore_position position; /* the position before the block */
    struct copy copy;
};

struct load {
    struct restore_plan *plan;
    struct restore_item *item;
    struct restore_position start; /* what an earlier restore has copied */
    size_t blocks_wanted;          /* how many blocks in flight the size of the cluster calls for */
    struct ledger replaced; /* suppresses the objects that a later point replaces or deletes */
    struct erased erased;
    struct lanes lanes;
    struct audit_pacer pacer; /* the supervisor polls it */
    _Atomic uint64_t unread;  /* the chain's records that no lane has taken yet */
    bool shares_room;         /* the lanes must keep to the allowance */
    struct allowance allowance;
    atomic_uint blocks_in_flight;

    /* Only the supervisor uses these. */
    double checkpoint_s; /* when the next checkpoint is due */
    struct growing_copy growing;
    double record_bytes; /* the mean size of the chain's records */
    struct ops_error failure;

    /* The lanes' lock guards these, and the item's results. */
    struct catalog_file file;                     /* `entry` is NULL unless it is open */
    struct restore_position read;                 /* the position before the next block */
    bool ended;                                   /* no block is left, or none can be read */
    struct restore_position unwritten[LANES_MAX]; /* of each lane's oldest block, or zero */
};

/* The state of one lane. */
struct loader {
    struct load *load;
    struct lane *lane;
    struct remote *remote;
    struct slot slots[BLOCKS_MAX]; /* a ring buffer of the blocks in flight */
    uint64_t sent, finished;       /* the numbers of blocks so far */
    size_t bytes;                  /* the size of the blocks in flight */
    uint64_t erased;
    struct ops_progress progress;
};

static bool precedes(struct restore_position a, struct restore_position b)
{
    return a.point != b.point ? a.point < b.point : a.blocks < b.blocks;
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Reads the chain's next block. Returns 1, 0 at the end, or an error. */
static int read_block(struct load *load, struct point_block *block, struct ops_error *error)
{
    struct catalog_file *file = &load->file;
    for (;;) {
        const struct catalog_entry *entry = load->read.point;
        int rc = file->entry == NULL ? catalog_file_open(file, entry, error) : 0;
        /* The file may have been replaced since the chain was checked. */
        if (rc == 0)
            rc = catalog_check_encrypted(entry, file->reader.point.encrypted, error);
        if (rc == 0)
            rc = catalog_file_next(file, block, error);
        if (rc != 0 || entry == load->item->chain.last)
            return rc;

        catalog_file_close(file);
        *file = (struct catalog_file){.entry = NULL};
        load->read = (struct restore_position){entry + 1, 0};
    }
}

/* Gives the slot the next block, and notes what the lane has written. Returns like read_block(). */
static int slot_take(struct loader *loader, struct slot *slot, struct ops_error *error)
{
    struct load *load = loader->load;
    /* The previous block of this slot is stored. Otherwise its failure would be forgotten. */
    KHO_ASSERT(slot->copy.status == 0 && slot->copy.tags[0] == 0 && slot->copy.tags[1] == 0);

    lanes_lock(&load->lanes);
    int rc = load->ended ? 0 : read_block(load, &slot->block, error);
    load->ended = rc <= 0;
    if (rc > 0) {
        load->unread -= slot->block.count;
        point_block_keep_before(&slot->block, &load->file.reader.point,
                                load->item->chain.before_ms);

        /* The block expires an hour after this, so that a stalled lane cannot write it too late. */
        slot->copy.read_s = copy_now_s();
        slot->position = load->read;
        load->read.blocks++;

        /* The lane's oldest block in flight limits the checkpoint. If it has none in flight, this
         * index is that of the slot which was just filled. */
        load->unwritten[loader->lane->index] =
            loader->slots[loader->finished % BLOCKS_MAX].position;
    }
    lanes_unlock(&load->lanes);
    return rc;
}

static bool replaced_cb(void *arg, const struct point_block *block)
{
    struct load *load = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count; one++)
        if (object_key_is_head(one->key, one->key_len))
            ledger_add_object(&load->replaced, one->key, one->key_len, one->version);
    return load->plan->options->proceed();
}

/* --- A lane ----------------------------------------------------------------------------------- */

/* Waits until the oldest block has been written, and repeats the write if necessary. */
static int slot_finish(struct loader *loader)
{
    struct slot *slot = &loader->slots[loader->finished++ % BLOCKS_MAX];
    unsigned failures = 0;
    int rc;
    while ((rc = copy_wait(&slot->copy)) != 0 && lane_proceeds(loader->lane) &&
           copy_retry(rc, &failures))
        copy_start(&slot->copy);
    loader->load->blocks_in_flight--;
    loader->bytes -= slot->block.raw.len;
    point_block_fini(&slot->block);
    slot->block.raw = (struct point_buffer){0};
    return rc;
}

static bool slots_full(const struct loader *loader)
{
    uint64_t blocks = loader->sent - loader->finished;
    return blocks >= BLOCKS_MIN &&
           (blocks >= loader->load->blocks_wanted || loader->bytes >= TOPOLOGY_BULK_BYTES);
}

/* Waits for the oldest blocks until another may be sent or, with `all`, until none is in flight. */
static int slots_finish(struct loader *loader, bool all, struct ops_error *error)
{
    int rc = 0;
    while (rc == 0 && (all ? loader->finished < loader->sent : slots_full(loader)))
        rc = slot_finish(loader);
    rc = lane_proceeds(loader->lane) ? rc : KHO_ECANCELED;
    return rc == 0 ? 0
                   : ops_fail(error, rc, "%s was not restored: %s",
                              loader->load->item->chain.point.collection, ops_strerror(rc));
}

static bool awaits_room(const struct load *load)
{
    return load->unread > 0 && load->shares_room && allowance_is_used_up(&load->allowance);
}

static bool must_wait(const struct load *load)
{
    return awaits_room(load) || (load->unread > 0 && !audit_pacer_allows(&load->pacer));
}

/* Waits while the audit collector is behind, or until the supervisor has checked the room, unless
 * no record remains. A block could not be written after a long wait, so those in flight end first,
 * and the next one is read only afterwards. */
static int await_turn(struct loader *loader, struct ops_error *error)
{
    int rc = 0;
    while (rc == 0 && must_wait(loader->load)) {
        rc = slots_finish(loader, true, error);
        if (rc == 0 && must_wait(loader->load))
            uv_sleep(awaits_room(loader->load) ? WAIT_MS : AUDIT_PACER_POLL_MS);
    }
    return rc;
}

static void leave_out_suppressed(struct loader *loader, struct point_block *block)
{
    const struct load *load = loader->load;
    size_t kept = 0;
    for (size_t i = 0; i < block->count; i++) {
        const struct kho_result *record = &block->records[i];
        if (erased_has(&load->erased, record))
            loader->erased++;
        else if (!ledger_suppresses(&load->replaced, record->key, record->key_len, record->version))
            block->records[kept++] = *record;
    }
    block->count = kept;
}

static void slot_start(struct loader *loader, struct slot *slot)
{
    leave_out_suppressed(loader, &slot->block);
    slot->copy = (struct copy){.remote = loader->remote,
                               .collection = loader->load->item->filled,
                               .records = slot->block.records,
                               .count = slot->block.count,
                               .read_s = slot->copy.read_s};
    loader->load->blocks_in_flight++;
    allowance_spend(&loader->load->allowance, slot->block.records, slot->block.count);
    copy_start(&slot->copy);
    audit_pacer_count(&loader->load->pacer, slot->block.count);
    loader->sent++;
    loader->bytes += slot->block.raw.len;
    loader->progress.records += slot->block.count;
    loader->progress.bytes += slot->block.raw.len;
}

static int copy_blocks(struct loader *loader, struct ops_error *error)
{
    for (;;) {
        struct slot *slot = &loader->slots[loader->sent % BLOCKS_MAX];
        int rc = slots_finish(loader, false, error);
        if (rc == 0)
            rc = await_turn(loader, error);
        if (rc != 0 || (rc = slot_take(loader, slot, error)) <= 0)
            return rc != 0 ? rc : slots_finish(loader, true, error);
        loader->progress.done += slot->block.count;

        /* A resumed restore reads its point from the start, but skips the stored blocks. */
        if (!precedes(slot->position, loader->load->start))
            slot_start(loader, slot);
        ops_progress(&loader->lane->observer, &loader->progress);
    }
}

/* Gives a lane the newest map. In a seed's outdated one, `name` may be that of an earlier copy. */
static int refresh_lane(struct remote *remote, const char *name, struct ops_error *error)
{
    struct kho_collection_info found;
    unsigned failures = 0;
    int rc;
    do
        rc = remote_find(remote, name, &found);
    while (rc != 0 && copy_retry(rc, &failures));

    return rc == 0
               ? 0
               : ops_fail(error, rc, "cannot look up %s: %s", name, remote_strerror(remote, rc));
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct load *load = arg;
    struct loader *loader = abort_if_null(calloc(1, sizeof *loader));

    /* Several lanes each need their own client. A single one uses that of the plan. */
    struct remote own = {.connection = NULL}, *shared = &load->plan->remote;
    int rc = load->lanes.count > 1 ? remote_init_lane(&own, shared, lane, error) : 0;
    if (rc == 0 && own.queue != NULL)
        rc = refresh_lane(&own, load->item->filled, error);

    loader->load = load;
    loader->lane = lane;
    loader->remote = own.queue != NULL ? &own : shared;
    if (rc == 0)
        rc = copy_blocks(loader, error);

    /* After a failure, writes may still be in flight, and must end before their slots are freed. */
    for (size_t i = 0; i < BLOCKS_MAX; i++) {
        (void)copy_wait(&loader->slots[i].copy);
        point_block_fini(&loader->slots[i].block);
    }

    lanes_lock(&load->lanes);
    load->item->records += loader->progress.records;
    load->item->erased += loader->erased;
    lanes_unlock(&load->lanes);
    remote_fini(&own);
    free(loader);
    return rc;
}

/* --- The supervisor --------------------------------------------------------------------------- */

/* Renews the allowance if the lanes wait for that, and the nodes have counted all their blocks. */
static int renew_allowance(struct load *load, struct ops_error *error)
{
    if (!awaits_room(load) || load->blocks_in_flight > 0)
        return 0;

    char shortage[ROOM_TEXT_SIZE];
    load->growing.rest.records = load->unread;
    load->growing.rest.bytes = (uint64_t)((double)load->unread * load->record_bytes);
    int rc =
        allowance_renew(&load->allowance, load->plan->remote.connection, &load->growing, shortage);
    if (rc != 0)
        ops_fail(error, rc,
                 "%s was not restored, because it would fill a node: %s; or restore it into "
                 "another cluster",
                 load->item->name, shortage);
    return rc;
}

/* Stores a checkpoint in the journal if one is due. Returns false to stop the lanes, if the restore
 * was cancelled, the nodes lack room, or the journal cannot be written. */
static bool proceed_cb(void *arg)
{
    struct load *load = arg;
    const struct restore_position copied = load->item->copied;
    if (load->failure.status != 0 || !load->plan->options->proceed() ||
        renew_allowance(load, &load->failure) != 0)
        return false;

    (void)audit_pacer_poll(&load->pacer, load->plan->remote.connection,
                           load->plan->options->observer);
    if (copy_now_s() < load->checkpoint_s)
        return true;

    /* The checkpoint must not pass a block that some lane still has in flight. */
    lanes_lock(&load->lanes);
    struct restore_position written = load->read;
    for (unsigned i = 0; i < load->lanes.count; i++)
        if (load->unwritten[i].point != NULL && precedes(load->unwritten[i], written))
            written = load->unwritten[i];
    lanes_unlock(&load->lanes);

    /* The journal only moves forward. A resumed restore first rereads blocks that lie before its
     * position, and a new copy has no position until its first checkpoint. */
    if (!precedes(copied.point != NULL ? copied : load->start, written))
        return true;
    int rc = restore_journal_write(load->plan, load->item, written, &load->failure);
    load->checkpoint_s = copy_now_s() + CHECKPOINT_S;
    return rc == 0;
}

static int run_lanes(struct load *load, struct ops_error *error)
{
    const struct point_chain *chain = &load->item->chain;
    const struct connection *connection = load->plan->remote.connection;
    struct ops_progress progress = {.what = chain->point.collection, .total = chain->records};
    uint64_t size = 0;
    for (const struct catalog_entry *entry = chain->first; entry <= chain->last; entry++) {
        struct point point;
        int rc = catalog_header(entry, &point, error);
        if (rc != 0)
            return rc;
        size += point.size;

        /* The points repeat an unknown share of their keys, so only the largest one is certain. */
        load->growing.whole.records = kho_max(load->growing.whole.records, point.records);
        load->growing.whole.bytes = kho_max(load->growing.whole.bytes, point.size);

        /* The points that an earlier restore has finished are not read again, and count as done. */
        progress.done += entry < load->start.point ? point.records : 0;
        load->unread += entry < load->start.point ? 0 : point.records;
    }

    load->record_bytes = (double)size / (double)kho_max(chain->records, 1);

    /* If the user has chosen a number of lanes, that applies even to a small chain. */
    bool divided = connection->target.lanes != 0 || size >= LANE_WORTHY_BYTES;
    load->lanes = (struct lanes){.count = divided ? lanes_choose(connection, LOAD_LANE_BYTES) : 1,
                                 .work = lane_work,
                                 .proceed = proceed_cb,
                                 .arg = load,
                                 .observer = load->plan->options->observer,
                                 .progress = progress};

    audit_pacer_init(&load->pacer, audit_pace_of(&load->item->settings));
    int rc = lanes_run(&load->lanes, error);

    /* proceed_cb() can only cancel, so its failure is reported here. */
    if (rc != KHO_ECANCELED || load->failure.status == 0)
        return rc;
    *error = load->failure;
    return error->status;
}

static bool is_trial(const struct restore_options *options)
{
    return options->collection != NULL && !options->take_over &&
           strcmp(options->name, options->collection) != 0;
}

int load_chain(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    const struct point_chain *chain = &item->chain;
    struct load load = {.plan = plan,
                        .item = item,
                        .start = {.point = chain->first},
                        .blocks_wanted = topology_bulk_records(plan->remote.connection->client) /
                                         POINT_BLOCK_RECORDS,
                        .shares_room = restore_room_is_shared(plan),
                        .growing = {.name = item->filled, .is_trial = is_trial(plan->options)},
                        .checkpoint_s = copy_now_s() + CHECKPOINT_S};
    int rc = 0;
    KHO_ASSERT(item->action == RESTORE_COPY && item->settings.id != 0);
    KHO_ASSERT(chain->first->full && chain->first <= chain->last);

    /* The journal must name the end of this chain before the copy gets any of its records. */
    if (item->copied.point != NULL) {
        load.start = item->copied;
        rc = restore_journal_write(plan, item, item->copied, error);
    }
    load.read.point = load.start.point;

    /* The points that have passed a review replace no object. In an archive, that is nearly all. */
    struct review_mark mark;
    const struct inventory *inventory = &plan->inventory;
    review_mark_read(&inventory->catalog, &inventory_point(inventory, chain->first)->header, &mark);

    /* Collect the heads of each other incremental point, which is read as a chain of its own. A
     * restore by time can include a second full point. That is skipped, because its heads may not
     * fit into memory. */
    for (struct point_chain one = *chain; rc == 0 && one.first < chain->last;) {
        one.last = ++one.first;
        if (item->settings.objects && !one.first->full && one.first->number > mark.passed_number)
            rc = catalog_read_chain(&one, replaced_cb, &load, plan->options->observer, error);
    }

    if (rc == 0)
        rc = erased_init(&load.erased, plan, item, error);
    if (rc == 0)
        rc = run_lanes(&load, error);
    erased_fini(&load.erased);
    catalog_file_close(&load.file);
    ledger_fini(&load.replaced);
    return rc;
}
