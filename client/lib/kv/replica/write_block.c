/* write_block.c: builds write blocks and packs them into frames (write_block.h).
 *
 * write_block_make() compresses the waiting records at the first session that packs a frame.
 * write_block_pack() then moves a block's replica ops from the queue into a frame, at that session
 * and at the others.
 *
 * If memory runs out or the records do not compress, they are sent individually. So are most
 * records of a collection whose recent blocks have not compressed (compression_runs.h). */
#include "client/lib/kv/replica/write_block.h"

#include <internal/proto/block_codec.h>

#include "client/lib/kv/replica/replica_op.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/state/prefetch.h"

enum {
    WRITE_BLOCK_VALUE_MAX = CLIENT_COMPRESS_MIN - 1, /* a larger value would be alone in a block */
    WRITE_BLOCK_RAW_MIN = KHO_BLOCK_RAW_MAX / 2,
    WRITE_BLOCK_WALK_MAX = 4096, /* most replica ops examined to find those of one replica set */
    WRITE_BLOCK_RECORDS_MAX = UINT16_MAX / WIRE_LABEL_MAX /* so that their labels fit a frame */
};

static struct replica_op *replica_op_first(const struct session *session)
{
    const struct queue *waiting = &session->waiting[REPLICA_OP_WRITE];
    return queue_empty(waiting) ? NULL : KHO_CONTAINER_OF(waiting->next, struct replica_op, link);
}

static bool key_op_can_join_block(const struct key_op *key_op)
{
    return key_op->write_block == NULL && !key_op->standalone &&
           key_op->record.codec == KHO_CODEC_NONE &&
           key_op->record.stored_len <= WRITE_BLOCK_VALUE_MAX;
}

/* A node would have to split a block that has several collections, because its length tells how
 * much their records have in common. */
static bool key_op_can_share_block(const struct key_op *key_op, const struct key_op *first)
{
    return key_op_can_join_block(key_op) && key_op->replica_set == first->replica_set &&
           key_op->record.collection == first->record.collection &&
           (key_op->call->lock.period_s == 0 || vouching_is_shared(key_op, first));
}

/* --- Building --------------------------------------------------------------------------------- */

/* Returns the size of the waiting records that could share blocks with `first`, up to one
 * compression batch. It also prefetches them. */
static uint32_t bytes_available(const struct client *client, const struct session *session,
                                const struct key_op *first)
{
    uint32_t bytes = 0, walked = 0, batch_bytes = write_block_batch_bytes(client);
    QUEUE_FOREACH (link, &session->waiting[REPLICA_OP_WRITE]) {
        const struct key_op *key_op = KHO_CONTAINER_OF(link, struct replica_op, link)->key_op;
        if (walked++ == WRITE_BLOCK_WALK_MAX)
            break;

        prefetch_later_key_op(client, key_op);
        prefetch_bytes(key_op->record.value,
                       kho_min(key_op->record.stored_len, WRITE_BLOCK_VALUE_MAX));

        if (!key_op_can_share_block(key_op, first))
            continue;
        if (bytes + record_size(&key_op->record) > batch_bytes)
            break;
        bytes += (uint32_t)record_size(&key_op->record);
    }
    return bytes;
}

/* Compresses the records of the key ops, which have `raw_len` bytes, into `to`. Returns the length
 * of the result, or 0 if they are better sent as they are. */
static uint32_t records_compress(struct client *client, struct key_op *const *key_ops,
                                 uint32_t count, uint32_t raw_len, uint8_t *to)
{
    KHO_ASSERT(raw_len <= KHO_BLOCK_RAW_MAX);
    if (raw_len < WRITE_BLOCK_RAW_MIN)
        return 0;

    struct compression_run *run =
        compression_run_of(&client->block_runs, key_ops[0]->record.collection, raw_len);
    uint32_t stored_len = 0;
    if (compression_run_tries(run)) {
        uint8_t raw[KHO_BLOCK_RAW_MAX];
        size_t used = 0;
        for (uint32_t i = 0; i < count; i++)
            used += record_encode(&key_ops[i]->record, raw + used);
        KHO_ASSERT(used == raw_len);

        /* It must save an eighth, which is the nodes' rule for storing a block compressed. */
        stored_len = compress_block(raw, raw_len, to, raw_len - raw_len / 8);
    }
    compression_run_note(run, stored_len > 0);
    return stored_len;
}

/* Compresses the records of the key ops, and points those to the resulting block. If the records
 * have too few bytes or compress too little, or memory runs out, it marks them to be sent
 * individually instead. */
static void write_block_compress(struct client *client, struct key_op **key_ops, uint32_t count,
                                 uint32_t raw_len)
{
    uint8_t stored[KHO_BLOCK_RAW_MAX];
    struct write_block *write_block = NULL;
    uint32_t n = records_compress(client, key_ops, count, raw_len, stored);

    size_t pointers = count * sizeof(struct key_op *);
    if (n > 0)
        write_block =
            (struct write_block *)client_allocate(client, sizeof *write_block + pointers + n);
    if (write_block == NULL) {
        for (uint32_t i = 0; i < count; i++)
            key_ops[i]->standalone = true;
        return;
    }

    /* The list of key ops and the compressed bytes follow the struct in one allocation. */
    *write_block = (struct write_block){.refs = count,
                                        .count = count,
                                        .raw_len = raw_len,
                                        .stored_len = n,
                                        .key_ops = (struct key_op **)(void *)(write_block + 1)};
    write_block->stored = (uint8_t *)(write_block->key_ops + count);
    memcpy(write_block->key_ops, key_ops, pointers);
    memcpy(write_block->stored, stored, n);

    for (uint32_t i = 0; i < count; i++) {
        key_ops[i]->write_block = write_block;
        write_block->label_bytes += label_size(&key_ops[i]->call->label);
    }
}

bool write_block_make(struct client *client, struct session *session)
{
    const struct replica_op *head = replica_op_first(session);
    if (head == NULL || !key_op_can_join_block(head->key_op))
        return false;

    const struct key_op *first = head->key_op;
    uint32_t left = bytes_available(client, session, first);
    struct key_op *key_ops[WRITE_BLOCK_RECORDS_MAX];
    uint32_t count = 0, used = 0;

    /* Make the blocks about equal in size, because a small last block would compress worse. A
     * target of 0 means that the records are too few for any block. */
    uint32_t blocks = (left + KHO_BLOCK_RAW_MAX - 1) / KHO_BLOCK_RAW_MAX;
    uint32_t target = left < WRITE_BLOCK_RAW_MIN ? 0 : left / blocks;

    QUEUE_FOREACH (link, &session->waiting[REPLICA_OP_WRITE]) {
        struct key_op *key_op = KHO_CONTAINER_OF(link, struct replica_op, link)->key_op;
        if (left == 0 || target == 0)
            break;
        if (!key_op_can_share_block(key_op, first))
            continue;

        /* A block that has reached the target stays open if the rest is too small to be compressed
         * on its own. */
        uint32_t size = (uint32_t)record_size(&key_op->record);
        if (used + size > KHO_BLOCK_RAW_MAX || count == WRITE_BLOCK_RECORDS_MAX ||
            (used >= target && left >= WRITE_BLOCK_RAW_MIN)) {
            write_block_compress(client, key_ops, count, used);
            count = used = 0;
        }

        used += size;
        key_ops[count++] = key_op;
        left -= (uint32_t)kho_min(size, left);
    }

    /* If the remaining records have too few bytes for a block, they stay in the queue, and may join
     * a block of the next compression batch. */
    if (used >= WRITE_BLOCK_RAW_MIN)
        write_block_compress(client, key_ops, count, used);
    return true;
}

/* --- Sending ---------------------------------------------------------------------------------- */

/* Returns the key op's replica op that waits to be written on this session, or NULL. */
static struct replica_op *replica_op_of(const struct key_op *key_op, const struct session *session)
{
    /* The loop does not stop at the match, because the CPU could not predict that branch. */
    struct replica_op *r = key_op->replica_ops;
    for (struct replica_op *other = r + 1; other < key_op->replica_ops + key_op->replica_count;
         other++)
        r = other->session == session ? other : r;
    bool waits = r->stage == REPLICA_OP_WAITING && r->kind == REPLICA_OP_WRITE && r->large == NULL;
    return waits && r->session == session ? r : NULL;
}

/* Returns true if all records of the block wait on this session. */
static bool write_block_all_waiting(const struct write_block *write_block,
                                    const struct session *session)
{
    if (write_block->refs < write_block->count)
        return false;
    for (uint32_t i = 0; i < write_block->count; i++)
        if (write_block->key_ops[i]->replica_count == 0 ||
            replica_op_of(write_block->key_ops[i], session) == NULL)
            return false;
    return true;
}

bool write_block_is_next(const struct session *session)
{
    const struct replica_op *first = replica_op_first(session);
    return first != NULL && first->key_op->write_block != NULL &&
           write_block_all_waiting(first->key_op->write_block, session);
}

uint32_t write_block_pack(struct session *session, struct request_frame *frame, uint32_t max,
                          uint8_t *to, uint32_t capacity, uint32_t *raw_bytes)
{
    uint32_t used = 0, raw = 0;
    do {
        const struct write_block *write_block = replica_op_first(session)->key_op->write_block;
        KHO_ASSERT(write_block != NULL);
        uint32_t size = WIRE_BLOCK_HEADER + write_block->stored_len;
        if (frame->count + write_block->count > max ||
            raw + write_block->raw_len > KHO_FRAME_RAW_MAX)
            break;

        /* All records of a block have the same vouchers. */
        const struct replica_op *first = replica_op_first(session);
        if (replica_op_frame_flags(first) != frame->request.flags ||
            !vouching_frame_admit(frame, first->key_op, used + size, write_block->label_bytes,
                                  capacity))
            break;

        struct wire_block_header header = {.raw_len = write_block->raw_len,
                                           .stored_len = write_block->stored_len,
                                           .records = write_block->count};
        wire_block_header_encode(&header, to + used);
        memcpy(to + used + WIRE_BLOCK_HEADER, write_block->stored, write_block->stored_len);

        /* The node responds with one status per record, so the ops join the frame in block
         * order. */
        for (uint32_t i = 0; i < write_block->count; i++)
            replica_op_sent(replica_op_of(write_block->key_ops[i], session), frame);
        used += size;
        raw += write_block->raw_len;
    } while (write_block_is_next(session));

    *raw_bytes += raw;
    return used;
}

void write_block_leave(struct client *client, struct key_op *key_op)
{
    struct write_block *write_block = key_op->write_block;
    key_op->write_block = NULL;
    key_op->standalone = false;
    if (write_block != NULL && --write_block->refs == 0)
        client_release(client, write_block);
}
