/* readahead.c: sequential reads through a ring buffer (see readahead.h). */
#include "node/store/recovery/readahead.h"

enum { CHUNK_FREE, CHUNK_READING, CHUNK_READY };
enum { RING_BYTES = READAHEAD_CHUNKS * READAHEAD_CHUNK_BYTES };

void readahead_init(struct readahead *readahead, struct store_state *shared)
{
    *readahead = (struct readahead){.shared = shared, .file = -1};
}

void readahead_fini(struct readahead *readahead)
{
    if (readahead->shared == NULL)
        return;
    env_release(readahead->shared->env, readahead->ring, RING_BYTES);
    env_release(readahead->shared->env, readahead->joined, readahead->joined_capacity);
    readahead->shared = NULL;
}

void readahead_open(struct readahead *readahead, int32_t file, uint64_t begin, uint64_t end)
{
    for (int i = 0; i < READAHEAD_CHUNKS; i++) {
        struct readahead_chunk *p = &readahead->chunks[i];
        p->stale = p->state == CHUNK_READING;
        if (p->state == CHUNK_READY)
            p->state = CHUNK_FREE;
    }
    readahead->file = file;
    readahead->begin = begin - begin % readahead->shared->options.alignment;
    readahead->end = end;
    readahead->from = 0;
    readahead->next = 0;
    readahead->joined_length = 0;
}

static struct readahead_chunk *chunk_of(struct readahead *readahead, uint64_t offset)
{
    return &readahead->chunks[offset / READAHEAD_CHUNK_BYTES % READAHEAD_CHUNKS];
}

static void submit_read(struct readahead *readahead, struct readahead_chunk *chunk)
{
    KHO_ASSERT(chunk->state == CHUNK_READING);
    uint32_t len = chunk->length - chunk->filled;
    if (chunk->read_by_unit)
        len = (uint32_t)kho_min(len, readahead->shared->options.alignment);
    chunk->op = (struct op){
        .file = readahead->file,
        .conn = -1,
        .offset = chunk->offset + chunk->filled,
        .data = readahead->ring + chunk->offset % RING_BYTES + chunk->filled,
        .len = len,
    };
    state_push_op(readahead->shared, &chunk->op, OP_READ, PURPOSE_READAHEAD, readahead);
}

/* Frees the chunks before the one that contains `offset`, and starts reads in file order for as
 * long as the next chunk is free. An obsolete chunk that is still being read is freed when its read
 * completes. */
static void start_reads(struct readahead *readahead, uint64_t offset)
{
    uint64_t alignment = readahead->shared->options.alignment;
    uint64_t end = kho_round_up(readahead->end, alignment),
             from = offset & ~(READAHEAD_CHUNK_BYTES - 1ull);
    for (uint64_t at = readahead->from; at < from && at < readahead->next;
         at += READAHEAD_CHUNK_BYTES)
        if (chunk_of(readahead, at)->state == CHUNK_READY)
            chunk_of(readahead, at)->state = CHUNK_FREE;
    readahead->from = from;
    readahead->next = kho_max(readahead->next, from);

    while (readahead->next < end && readahead->next < from + RING_BYTES) {
        struct readahead_chunk *p = chunk_of(readahead, readahead->next);
        if (p->state != CHUNK_FREE)
            return;

        /* The bytes before `begin` are not needed, so they count as filled and are never read. */
        *p = (struct readahead_chunk){
            .offset = readahead->next,
            .length = (uint32_t)kho_min(READAHEAD_CHUNK_BYTES, end - readahead->next),
            .filled = (uint32_t)(kho_max(readahead->begin, readahead->next) - readahead->next),
            .state = CHUNK_READING};
        readahead->next += READAHEAD_CHUNK_BYTES;
        readahead->reads_in_flight++;
        submit_read(readahead, p);
    }
}

/* Returns how many of the `length` bytes from `offset` are ready in the ring. */
static size_t ready_bytes_from(struct readahead *readahead, uint64_t offset, size_t length)
{
    uint64_t at = offset;
    while (at < offset + length) {
        const struct readahead_chunk *p = chunk_of(readahead, at);
        if (p->state != CHUNK_READY)
            break;
        /* The chunk cannot hold an earlier part of the file, because those chunks were freed. */
        KHO_ASSERT(p->offset == (at & ~(READAHEAD_CHUNK_BYTES - 1ull)));
        at = p->offset + READAHEAD_CHUNK_BYTES;
    }
    return at > offset ? (size_t)kho_min(at - offset, length) : 0;
}

/* Prepares `joined` to receive a range that wraps around the ring. Returns 0 or -ENOMEM. */
static int join_begin(struct readahead *readahead, uint64_t offset, size_t length)
{
    struct shard_env *env = readahead->shared->env;
    if (length > readahead->joined_capacity) {
        env_release(env, readahead->joined, readahead->joined_capacity);
        readahead->joined_capacity = 0;
        readahead->joined_length = 0;
        readahead->joined = env_allocate(env, length, 0);
        if (readahead->joined == NULL)
            return -ENOMEM;
        readahead->joined_capacity = length;
    }
    readahead->joined_offset = offset;
    readahead->joined_length = length;
    readahead->joined_filled = 0;
    return 0;
}

/* Copies newly arrived bytes into the joined buffer. */
static void join_more(struct readahead *readahead)
{
    for (;;) {
        uint64_t at = readahead->joined_offset + readahead->joined_filled;
        size_t rest = readahead->joined_length - readahead->joined_filled;
        /* Copy only up to the end of the chunk, because the next chunk may wrap around. */
        size_t n = (size_t)kho_min(rest, READAHEAD_CHUNK_BYTES - at % READAHEAD_CHUNK_BYTES);
        start_reads(readahead, at);
        if (rest == 0 || ready_bytes_from(readahead, at, n) < n)
            return;
        memcpy(readahead->joined + readahead->joined_filled, readahead->ring + at % RING_BYTES, n);
        readahead->joined_filled += n;
    }
}

int readahead_need(struct readahead *readahead, uint64_t offset, size_t length, uint8_t **ret_bytes)
{
    KHO_ASSERT(length > 0 && offset + length <= kho_round_up(readahead->end, SECTOR));
    KHO_ASSERT(offset >= readahead->begin);
    if (readahead->error != 0)
        return readahead->error;

    if (readahead->ring == NULL) {
        readahead->ring = env_allocate(readahead->shared->env, RING_BYTES,
                                       state_buffer_alignment(readahead->shared));
        if (readahead->ring == NULL)
            return -ENOMEM;
    }

    /* A caller that had to wait asks for the same offset again, and then continues its copy. */
    bool joined = readahead->joined_length > 0 && offset == readahead->joined_offset;
    KHO_ASSERT(!joined || length <= readahead->joined_length);
    if (!joined && offset % RING_BYTES + length <= RING_BYTES) {
        readahead->joined_length = 0;
        start_reads(readahead, offset);
        *ret_bytes = readahead->ring + offset % RING_BYTES;
        return ready_bytes_from(readahead, offset, length) == length;
    }

    /* The range wraps around the ring, so its parts are copied together as they arrive. */
    if (!joined && join_begin(readahead, offset, length) != 0)
        return -ENOMEM;
    if (readahead->joined_filled < length)
        join_more(readahead);
    *ret_bytes = readahead->joined;
    return readahead->joined_filled >= length;
}

void readahead_completed(struct readahead *readahead, struct op *op)
{
    struct readahead_chunk *p = KHO_CONTAINER_OF(op, struct readahead_chunk, op);
    KHO_ASSERT(p->state == CHUNK_READING && readahead->reads_in_flight > 0);

    /* Smaller reads can still recover the bytes around a bad sector. */
    if (!p->stale && op->result < 0 && !p->read_by_unit) {
        p->read_by_unit = true;
        submit_read(readahead, p);
        return;
    }

    /* Only EIO indicates damage. Any other error ends the replay. */
    if (!p->stale && op->result < 0 && op->result != -EIO)
        readahead->error = op->result;

    size_t bytes_read = op->result < 0 ? 0 : (size_t)op->result;
    if (bytes_read < op->len)
        memset(op->data + bytes_read, READAHEAD_HOLE, op->len - bytes_read);
    readahead->bytes_read += op->len;
    p->filled += op->len;

    if (!p->stale && p->filled < p->length) {
        submit_read(readahead, p);
        return;
    }

    /* The caller may have moved to another range, or past this chunk, during the read. */
    readahead->reads_in_flight--;
    p->state = p->stale || p->offset < readahead->from ? CHUNK_FREE : CHUNK_READY;
}
