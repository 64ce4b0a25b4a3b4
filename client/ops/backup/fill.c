/* fill.c: see fill.h. The points are read from the oldest to the newest. Each lane takes the next
 * block, and has several in flight. A block whose write fails is repeated a few times. The journal
 * has the position before the oldest block in flight, so it does not depend on the lanes.
 *
 * In another order, a restore that takes over a day could purge a tombstone before the key's older
 * record arrives, and the deleted record would reappear. A stalled lane cannot cause that, because
 * its blocks expire after an hour (copy_wait()).
 *
 * An incremental point has no deletions for the chunks of the objects that it replaces. So its
 * heads are read first, and the older versions of those objects are left out. */
#include "client/ops/backup/fill.h"

#include "client/object/key.h"
#include "client/ops/base/memory.h"
#include "client/ops/cluster/lanes.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/copy/copy.h"

enum { BLOCKS_MIN = 8, BLOCKS_MAX = KHO_BATCH_MAX / POINT_BLOCK_RECORDS, CHECKPOINT_S = 2 };
enum { FILL_LANE_BYTES = 256 << 20 };
enum { LANE_WORTHY_BYTES = 4 << 20 }; /* by default, a smaller chain needs no lanes */

struct slot {
    struct point_block block;
    struct restore_position position; /* the position before the block */
    struct copy copy;
};

struct filling {
    struct restore_plan *plan;
    struct restore_item *item;
    struct restore_position start; /* what an earlier restore has copied */
    size_t blocks_wanted;          /* how many blocks in flight the size of the cluster calls for */
    struct ledger replaced; /* suppresses the objects that a later point replaces or deletes */
    struct lanes lanes;

    /* Only the supervisor uses these. */
    double checkpoint_s; /* when the next checkpoint is due */
    struct ops_error journal_error;

    /* The lanes' lock guards these, and the item's results. */
    struct catalog_file file;                     /* `entry` is NULL unless it is open */
    struct restore_position read;                 /* the position before the next block */
    bool ended;                                   /* no block is left, or none can be read */
    struct restore_position unwritten[LANES_MAX]; /* of each lane's oldest block, or zero */
};

/* The state of one lane. */
struct filler {
    struct filling *filling;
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
static int read_block(struct filling *filling, struct point_block *block, struct ops_error *error)
{
    struct catalog_file *file = &filling->file;
    for (;;) {
        const struct catalog_entry *entry = filling->read.point;
        int rc = file->entry == NULL ? catalog_file_open(file, entry, error) : 0;
        /* The file may have been replaced since the chain was checked. */
        if (rc == 0)
            rc = catalog_check_encrypted(entry, file->reader.point.encrypted, error);
        if (rc == 0)
            rc = catalog_file_next(file, block, error);
        if (rc != 0 || entry == filling->item->chain.last)
            return rc;
        catalog_file_close(file);
        *file = (struct catalog_file){.entry = NULL};
        filling->read = (struct restore_position){entry + 1, 0};
    }
}

/* Gives the slot the next block, and notes what the lane has written. Returns like read_block(). */
static int slot_take(struct filler *filler, struct slot *slot, struct ops_error *error)
{
    struct filling *filling = filler->filling;
    /* The previous block of this slot is stored. Otherwise its failure would be forgotten. */
    KHO_ASSERT(slot->copy.status == 0 && slot->copy.tags[0] == 0 && slot->copy.tags[1] == 0);
    lanes_lock(&filling->lanes);
    int rc = filling->ended ? 0 : read_block(filling, &slot->block, error);
    filling->ended = rc <= 0;
    if (rc > 0) {
        point_block_keep_before(&slot->block, &filling->file.reader.point,
                                filling->item->chain.before_ms);
        slot->copy.read_s = copy_now_s();
        slot->position = filling->read;
        filling->read.blocks++;
        filling->unwritten[filler->lane->index] =
            filler->slots[filler->finished % BLOCKS_MAX].position;
    }
    lanes_unlock(&filling->lanes);
    return rc;
}

static bool replaced_cb(void *arg, const struct point_block *block)
{
    struct filling *filling = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count; one++)
        if (object_key_is_head(one->key, one->key_len))
            ledger_add_object(&filling->replaced, one->key, one->key_len, one->version);
    return filling->plan->options->proceed();
}

/* --- A lane ----------------------------------------------------------------------------------- */

/* Waits until the oldest block has been written, and repeats the write if necessary. */
static int slot_finish(struct filler *filler)
{
    struct slot *slot = &filler->slots[filler->finished++ % BLOCKS_MAX];
    unsigned failures = 0;
    int rc;
    while ((rc = copy_wait(&slot->copy)) != 0 && lane_proceeds(filler->lane) &&
           copy_retry(rc, &failures))
        copy_start(&slot->copy);
    filler->bytes -= slot->block.raw.len;
    point_block_fini(&slot->block);
    slot->block.raw = (struct point_buffer){0};
    return rc;
}

static bool slots_full(const struct filler *filler)
{
    uint64_t blocks = filler->sent - filler->finished;
    return blocks >= BLOCKS_MIN &&
           (blocks >= filler->filling->blocks_wanted || filler->bytes >= TOPOLOGY_BULK_BYTES);
}

/* Waits for the oldest blocks until another may be sent or, with `all`, until none is in flight. */
static int slots_finish(struct filler *filler, bool all, struct ops_error *error)
{
    int rc = 0;
    while (rc == 0 && (all ? filler->finished < filler->sent : slots_full(filler)))
        rc = slot_finish(filler);
    rc = lane_proceeds(filler->lane) ? rc : KHO_ECANCELED;
    return rc == 0 ? 0
                   : ops_fail(error, rc, "%s was not restored: %s",
                              filler->filling->item->chain.point.collection, ops_strerror(rc));
}

static void leave_out_suppressed(struct filler *filler, struct point_block *block)
{
    const struct filling *filling = filler->filling;
    size_t kept = 0;
    for (size_t i = 0; i < block->count; i++) {
        const struct kho_result *record = &block->records[i];
        if (ledger_suppresses(&filling->item->ledger, record->key, record->key_len,
                              record->version))
            filler->erased++;
        else if (!ledger_suppresses(&filling->replaced, record->key, record->key_len,
                                    record->version))
            block->records[kept++] = *record;
    }
    block->count = kept;
}

static void slot_start(struct filler *filler, struct slot *slot)
{
    leave_out_suppressed(filler, &slot->block);
    slot->copy = (struct copy){.remote = filler->remote,
                               .collection = filler->filling->item->filled,
                               .records = slot->block.records,
                               .count = slot->block.count,
                               .read_s = slot->copy.read_s};
    copy_start(&slot->copy);
    filler->sent++;
    filler->bytes += slot->block.raw.len;
    filler->progress.records += slot->block.count;
    filler->progress.bytes += slot->block.raw.len;
}

static int copy_blocks(struct filler *filler, struct ops_error *error)
{
    for (;;) {
        struct slot *slot = &filler->slots[filler->sent % BLOCKS_MAX];
        int rc = slots_finish(filler, false, error);
        if (rc != 0 || (rc = slot_take(filler, slot, error)) <= 0)
            return rc != 0 ? rc : slots_finish(filler, true, error);
        filler->progress.done += slot->block.count;
        if (!precedes(slot->position, filler->filling->start))
            slot_start(filler, slot);
        ops_progress(&filler->lane->observer, &filler->progress);
    }
}

static int lane_work(struct lane *lane, void *arg, struct ops_error *error)
{
    struct filling *filling = arg;
    struct filler *filler = abort_if_null(calloc(1, sizeof *filler));
    struct remote own = {.connection = NULL}, *shared = &filling->plan->remote;
    int rc = filling->lanes.count > 1 ? remote_init_lane(&own, shared, lane, error) : 0;
    if (own.queue != NULL) /* in a seed's outdated map, the name may be that of an earlier copy */
        (void)remote_find(&own, filling->item->filled, &(struct kho_collection_info){.id = 0});
    filler->filling = filling;
    filler->lane = lane;
    filler->remote = own.queue != NULL ? &own : shared;
    if (rc == 0)
        rc = copy_blocks(filler, error);
    for (size_t i = 0; i < BLOCKS_MAX; i++) {
        (void)copy_wait(&filler->slots[i].copy);
        point_block_fini(&filler->slots[i].block);
    }
    lanes_lock(&filling->lanes);
    filling->item->records += filler->progress.records;
    filling->item->erased += filler->erased;
    lanes_unlock(&filling->lanes);
    remote_fini(&own);
    free(filler);
    return rc;
}

/* --- The supervisor --------------------------------------------------------------------------- */

/* Stores a checkpoint in the journal if one is due. */
static bool proceed_cb(void *arg)
{
    struct filling *filling = arg;
    const struct restore_position copied = filling->item->copied;
    if (filling->journal_error.status != 0 || !filling->plan->options->proceed())
        return false;
    if (copy_now_s() < filling->checkpoint_s)
        return true;
    lanes_lock(&filling->lanes);
    struct restore_position written = filling->read;
    for (unsigned i = 0; i < filling->lanes.count; i++)
        if (filling->unwritten[i].point != NULL && precedes(filling->unwritten[i], written))
            written = filling->unwritten[i];
    lanes_unlock(&filling->lanes);
    if (!precedes(copied.point != NULL ? copied : filling->start, written))
        return true;
    int rc = restore_journal_write(filling->plan, filling->item, written, &filling->journal_error);
    filling->checkpoint_s = copy_now_s() + CHECKPOINT_S;
    return rc == 0;
}

static int run_lanes(struct filling *filling, struct ops_error *error)
{
    const struct point_chain *chain = &filling->item->chain;
    const struct connection *connection = filling->plan->remote.connection;
    struct ops_progress progress = {.what = chain->point.collection, .total = chain->records};
    uint64_t size = 0;
    for (const struct catalog_entry *entry = chain->first; entry <= chain->last; entry++) {
        struct point point;
        int rc = catalog_header(entry, &point, error);
        if (rc != 0)
            return rc;
        size += point.size;
        progress.done += entry < filling->start.point ? point.records : 0;
    }
    bool divided = connection->target.lanes != 0 || size >= LANE_WORTHY_BYTES;
    filling->lanes =
        (struct lanes){.count = divided ? lanes_choose(connection, FILL_LANE_BYTES) : 1,
                       .work = lane_work,
                       .proceed = proceed_cb,
                       .arg = filling,
                       .observer = filling->plan->options->observer,
                       .progress = progress};
    int rc = lanes_run(&filling->lanes, error);
    if (rc != KHO_ECANCELED || filling->journal_error.status == 0)
        return rc;
    *error = filling->journal_error;
    return error->status;
}

int fill_run(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    const struct point_chain *chain = &item->chain;
    struct filling filling = {.plan = plan,
                              .item = item,
                              .start = {.point = chain->first},
                              .blocks_wanted =
                                  topology_bulk_records(plan->remote.connection->client) /
                                  POINT_BLOCK_RECORDS,
                              .checkpoint_s = copy_now_s() + CHECKPOINT_S};
    int rc = 0;
    KHO_ASSERT(item->action == RESTORE_COPY && item->settings.id != 0);
    KHO_ASSERT(chain->first->full && chain->first <= chain->last);
    /* The journal must name the end of this chain before the copy gets any of its records. */
    if (item->copied.point != NULL) {
        filling.start = item->copied;
        rc = restore_journal_write(plan, item, item->copied, error);
    }
    filling.read.point = filling.start.point;
    /* A restore by time can include a second full point, whose heads may not fit into memory. */
    for (struct point_chain one = *chain; rc == 0 && one.first < chain->last;) {
        one.last = ++one.first;
        if (item->settings.objects && !one.first->full)
            rc = catalog_read_chain(&one, replaced_cb, &filling, plan->options->observer, error);
    }
    if (rc == 0)
        rc = run_lanes(&filling, error);
    catalog_file_close(&filling.file);
    ledger_fini(&filling.replaced);
    return rc;
}
