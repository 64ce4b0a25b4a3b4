/* fill.c: see fill.h. The points are copied from the oldest to the newest, with several blocks in
 * flight. A block whose write fails is repeated a few times.
 *
 * An incremental point has no deletions for the chunks of the objects that it replaces. So its
 * heads are read first, and the older versions of those objects are left out. */
#include "client/ops/backup/fill.h"

#include "client/object/key.h"
#include "client/ops/base/memory.h"
#include "client/ops/cluster/topology.h"
#include "client/ops/copy/copy.h"

enum { BLOCKS_MIN = 8, BLOCKS_MAX = KHO_BATCH_MAX / POINT_BLOCK_RECORDS, CHECKPOINT_S = 2 };

struct slot {
    struct point_block block;
    struct restore_position position; /* the position after the block */
    struct copy copy;
};

struct filling {
    struct restore_plan *plan;
    struct restore_item *item;
    struct ops_error *error;
    struct slot slots[BLOCKS_MAX];   /* a ring buffer of the blocks in flight */
    uint64_t sent, finished;         /* the numbers of blocks so far */
    size_t bytes;                    /* the size of the blocks in flight */
    size_t blocks_wanted;            /* how many of them the size of the cluster calls for */
    struct restore_position written; /* all blocks up to here are stored */
    struct ledger replaced; /* suppresses the objects that a later point replaces or deletes */
    double checkpoint_s;    /* when the next checkpoint is due */
    struct ops_progress progress;
};

static bool canceled(const struct filling *filling)
{
    return !filling->plan->options->proceed();
}

/* Waits until the oldest block has been written, and repeats the write if necessary. */
static int slot_finish(struct filling *filling)
{
    struct slot *slot = &filling->slots[filling->finished++ % BLOCKS_MAX];
    unsigned failures = 0;
    int rc;
    while ((rc = copy_wait(&slot->copy)) != 0 && !canceled(filling) && copy_retry(rc, &failures))
        copy_start(&slot->copy);
    if (rc == 0)
        filling->written = slot->position;
    filling->bytes -= slot->block.raw.len;
    point_block_fini(&slot->block);
    slot->block.raw = (struct point_buffer){0};
    return rc;
}

static bool slots_full(const struct filling *filling)
{
    uint64_t blocks = filling->sent - filling->finished;
    return blocks >= BLOCKS_MIN &&
           (blocks >= filling->blocks_wanted || filling->bytes >= TOPOLOGY_BULK_BYTES);
}

/* Waits for the oldest blocks until another may be sent or, with `all`, until none is in flight. */
static int slots_finish(struct filling *filling, bool all)
{
    int rc = 0;
    while (rc == 0 && (all ? filling->finished < filling->sent : slots_full(filling)))
        rc = slot_finish(filling);
    rc = canceled(filling) ? KHO_ECANCELED : rc;
    return rc == 0 ? 0
                   : ops_fail(filling->error, rc, "%s was not restored: %s",
                              filling->item->chain.point.collection, ops_strerror(rc));
}

static void slot_start(struct filling *filling, struct slot *slot)
{
    /* The previous block of this slot is stored. Otherwise its failure would be forgotten. */
    KHO_ASSERT(slot->copy.status == 0 && slot->copy.tags[0] == 0 && slot->copy.tags[1] == 0);
    slot->copy = (struct copy){.remote = &filling->plan->remote,
                               .collection = filling->item->filled,
                               .records = slot->block.records,
                               .count = slot->block.count,
                               .read_s = copy_now_s()};
    copy_start(&slot->copy);
    filling->sent++;
    filling->bytes += slot->block.raw.len;
    filling->item->records += slot->block.count;
    filling->progress.records = filling->progress.done += slot->block.count;
    filling->progress.bytes += slot->block.raw.len;
    ops_progress(filling->plan->options->observer, &filling->progress);
}

static bool replaced_cb(void *arg, const struct point_block *block)
{
    struct filling *filling = arg;
    for (const struct kho_result *one = block->records; one < block->records + block->count; one++)
        if (object_key_is_head(one->key, one->key_len))
            ledger_add_object(&filling->replaced, one->key, one->key_len, one->version);
    return !canceled(filling);
}

static void leave_out_suppressed(struct filling *filling, struct point_block *block)
{
    size_t kept = 0;
    for (size_t i = 0; i < block->count; i++) {
        const struct kho_result *record = &block->records[i];
        if (ledger_suppresses(&filling->item->ledger, record->key, record->key_len,
                              record->version))
            filling->item->erased++;
        else if (!ledger_suppresses(&filling->replaced, record->key, record->key_len,
                                    record->version))
            block->records[kept++] = *record;
    }
    block->count = kept;
}

/* Stores a position in the journal. */
static int checkpoint(struct filling *filling, struct restore_position position)
{
    KHO_ASSERT(position.point >= filling->item->chain.first &&
               position.point <= filling->item->chain.last);
    int rc = restore_journal_write(filling->plan, filling->item, position, filling->error);
    filling->checkpoint_s = copy_now_s() + CHECKPOINT_S;
    return rc;
}

static int copy_point(struct filling *filling, const struct catalog_entry *entry)
{
    const struct restore_position copied = filling->item->copied;
    struct catalog_file file;
    /* The points are copied from the oldest to the newest (see fill_run()). */
    KHO_ASSERT(copied.point == NULL || copied.point <= entry);
    int rc = catalog_file_open(&file, entry, filling->error);
    /* The file may have been replaced since the chain was checked. */
    if (rc == 0)
        rc = catalog_check_encrypted(entry, file.reader.point.encrypted, filling->error);
    for (uint64_t blocks = 1; rc == 0; blocks++) {
        struct slot *slot = &filling->slots[filling->sent % BLOCKS_MAX];
        rc = slots_finish(filling, false);
        if (rc != 0 || (rc = catalog_file_next(&file, &slot->block, filling->error)) <= 0)
            break;
        rc = 0;
        if (copied.point == entry && blocks <= copied.blocks) {
            filling->progress.done += slot->block.count;
            continue;
        }
        point_block_keep_before(&slot->block, &file.reader.point, filling->item->chain.before_ms);
        leave_out_suppressed(filling, &slot->block);
        slot->position = (struct restore_position){entry, blocks};
        slot_start(filling, slot);
        if (filling->finished > 0 && copy_now_s() >= filling->checkpoint_s)
            rc = checkpoint(filling, filling->written);
    }
    catalog_file_close(&file);
    return rc;
}

/* Copies the points, oldest first. In another order, a restore that takes over a day could purge a
 * tombstone before the key's older record arrives, and the deleted record would reappear. */
int fill_run(struct restore_plan *plan, struct restore_item *item, struct ops_error *error)
{
    const struct point_chain *chain = &item->chain;
    struct filling *filling = abort_if_null(calloc(1, sizeof *filling));
    int rc = 0;
    KHO_ASSERT(item->action == RESTORE_COPY && item->settings.id != 0);
    KHO_ASSERT(chain->first->full && chain->first <= chain->last);
    filling->plan = plan;
    filling->item = item;
    filling->error = error;
    filling->blocks_wanted =
        topology_bulk_records(plan->remote.connection->client) / POINT_BLOCK_RECORDS;
    filling->checkpoint_s = copy_now_s() + CHECKPOINT_S;
    filling->progress =
        (struct ops_progress){.what = chain->point.collection, .total = chain->records};
    /* The journal must name the end of this chain before the copy gets any of its records. */
    if (item->copied.point != NULL)
        rc = checkpoint(filling, item->copied);
    /* A restore by time can include a second full point, whose heads may not fit into memory. */
    for (struct point_chain one = *chain; rc == 0 && one.first < chain->last;) {
        one.last = ++one.first;
        if (item->settings.objects && !one.first->full)
            rc = catalog_read_chain(&one, replaced_cb, filling, plan->options->observer, error);
    }
    for (const struct catalog_entry *entry = chain->first; rc == 0 && entry <= chain->last; entry++)
        if (item->copied.point != NULL && entry < item->copied.point)
            filling->progress.done += inventory_point(&plan->inventory, entry)->header.records;
        else
            rc = copy_point(filling, entry);
    if (rc == 0)
        rc = slots_finish(filling, true);
    for (size_t i = 0; i < BLOCKS_MAX; i++) {
        (void)copy_wait(&filling->slots[i].copy);
        point_block_fini(&filling->slots[i].block);
    }
    ops_progress(plan->options->observer, NULL);
    ledger_fini(&filling->replaced);
    free(filling);
    return rc;
}
