/* handle_blocks.c: WRITE_BLOCKS, whose records the client compressed once for all replicas.
 *
 * All blocks are decompressed and parsed first, so that nothing of a malformed frame is stored.
 * Each record is then checked as in WRITE. If all records of a block are accepted, the block is
 * stored as received, without compressing it again. Its records are stored one by one instead if
 * one is refused or already present, or if the block is too small or too poorly compressed. The
 * errors are those of WRITE.
 *
 * A backfill sends copies of existing records (KHO_FRAME_COPY). A copy normally carries the
 * partition's purge generation, which is the number of purges that this replica had made before the
 * source was read. That lets the store detect a purge in between, after which the copy could undo a
 * delete (R7). Blocks have no such field, so this handler passes 0:
 *
 * - If the replica has never purged the partition, its generation is still 0. No purge can have
 *   happened in between, and the copy is safe.
 * - Otherwise 0 counts as outdated. The store then refuses the record with KHO_EPURGED if its key
 *   is absent and its counter is at or below the purge watermark. */
#include "node/server/data/handle_blocks.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"
#include "node/server/data/handle_write.h"

#include <lz4.h>

enum {
    BLOCKS_MAX = 64,                       /* the most blocks in one frame */
    BLOCK_RAW_MIN = KHO_BLOCK_RAW_MAX / 4, /* smaller blocks are repacked with other records */
};

/* Decompresses a block into `raw` and decodes its records into `entries`. Returns false if it is
 * malformed. Its records must not be compressed individually too, or a small frame could expand to
 * a huge size. */
static bool block_decode(const struct received_block *block, uint8_t *raw,
                         struct store_entry *entries)
{
    int n = LZ4_decompress_safe((const char *)block->stored, (char *)raw, (int)block->stored_len,
                                (int)block->raw_len);
    if (n < 0 || (uint32_t)n != block->raw_len)
        return false;

    uint32_t at = 0;
    for (uint32_t i = 0; i < block->records; i++) {
        int used = record_decode(raw + at, block->raw_len - at, &entries[i].record);
        if (used < 0 || entries[i].record.codec != KHO_CODEC_NONE)
            return false;
        entries[i].purge_generation = 0;
        at += (uint32_t)used;
    }
    return at == block->raw_len;
}

/* Decodes all blocks of a frame consecutively into server->raw_blocks and server->entries. Returns
 * the number of blocks, or KHO_EMALFORMED. */
static int blocks_decode(struct server *server, const struct wire_header *header,
                         const uint8_t *body, uint32_t len, struct received_block *blocks,
                         uint32_t *ret_raw)
{
    uint32_t at = 0, raw = 0, records = 0;
    int count = 0;
    for (; at < len; count++) {
        struct wire_block_header h;
        int used = wire_block_header_decode(body + at, len - at, &h);
        if (used < 0 || count == BLOCKS_MAX || h.raw_len > KHO_FRAME_RAW_MAX - raw ||
            h.records > header->count - records)
            return KHO_EMALFORMED;

        blocks[count] = (struct received_block){.stored = body + at + WIRE_BLOCK_HEADER,
                                                .stored_len = h.stored_len,
                                                .raw_len = h.raw_len,
                                                .records = h.records};
        if (!block_decode(&blocks[count], server->raw_blocks + raw, server->entries + records))
            return KHO_EMALFORMED;

        at += (uint32_t)used;
        raw += h.raw_len;
        records += h.records;
    }

    *ret_raw = raw;
    return count > 0 && records == header->count ? count : KHO_EMALFORMED;
}

/* Returns true if the block may be stored as received. It then never takes more disk space than its
 * uncompressed records would. */
static bool block_storable_as_received(const struct received_block *block)
{
    return block->raw_len >= BLOCK_RAW_MIN &&
           block->stored_len <= block->raw_len - block->raw_len / 8;
}

enum frame_result handle_blocks(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    struct received_block blocks[BLOCKS_MAX];
    struct access_policy policy = {0};
    uint64_t sequence = 0;
    uint32_t raw_len, from = 0, refused = 0;
    bool is_repair = (header->flags & KHO_FRAME_COPY) != 0;

    int count = blocks_decode(server, header, body, len, blocks, &raw_len);
    if (count < 0)
        return FRAME_MALFORMED;

    if (!backpressure_check_store(conn, raw_len, header->count, is_repair))
        return FRAME_WAIT;
    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);
    if (handle_write_defers_copies(request, is_repair))
        return FRAME_DONE;

    /* Without a block, handle_write_entries() stores the records one by one. */
    for (int i = 0; i < count; i++) {
        const struct received_block *block =
            block_storable_as_received(&blocks[i]) ? &blocks[i] : NULL;
        refused += handle_write_entries(conn, &policy, from, blocks[i].records, is_repair, block,
                                        &sequence);
        from += blocks[i].records;
    }

    handle_write_await(request, sequence, refused);
    return FRAME_DONE;
}
