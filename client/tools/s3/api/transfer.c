/* transfer.c: see transfer.h. */
#include "client/tools/s3/api/transfer.h"

#include <internal/base/clock.h>
#include <internal/base/hash.h>

#include "client/tools/s3/protocol/budget.h"

enum {
    LARGE_BYTES_MIN = 256 << 10,
    WIDE_PER_CLIENT = 6,
    /* A transfer then goes ahead without a turn, so that deadlines do not add up in an outage. */
    TURN_WAIT_S = 30
};

/* Returns true if the client's map has the bucket, which the first client has found. */
static bool client_knows(struct kho_blocking *client, const struct bucket *bucket)
{
    struct kho_completion found;
    const struct kho_request lookup = {.operation = KHO_OP_COLLECTIONS_GRANTED,
                                       .collection = bucket->name};
    bool knows = kho_blocking_call(client, &lookup, &found) == 0 && found.count == 1 &&
                 found.collections->id == bucket->info.id &&
                 found.collections->state == bucket->info.state && !found.collections->fenced;
    kho_completions_release(&found, 1);
    return knows;
}

void transfer_choose_client(struct call *call, struct bucket *bucket, uint64_t len)
{
    struct api *api = call->api;
    if (len < LARGE_BYTES_MIN || !bucket->granted)
        return;
    /* Large writes of one key normally share a client, which orders them, so their ballots do not
     * compete. */
    bool writes_key = call->request->method == S3_PUT && call_parameter(call, "uploadId") == NULL;
    uint64_t number = writes_key ? XXH3_64bits(call->name.bytes, call->name.len) : api->rotation++;
    struct kho_blocking *client = api->clients[number % api->client_count];
    if (client_knows(client, bucket))
        bucket->store.queue = kho_blocking_queue(client);
    else
        (void)api_refresh_map(client, MAP_REFRESH_MS); /* for the next transfer */
}

bool transfer_reserve(struct call *call, struct bucket *bucket, uint64_t len)
{
    struct api *api = call->api;
    if (len > OBJECT_CHUNK_SIZE && !call->wide) {
        call->wide = ++api->wide_transfers <= WIDE_PER_CLIENT * api->client_count;
        api->wide_transfers -= !call->wide;
    }
    transfer_choose_client(call, bucket, len);
    bucket->store.window = call->wide ? OBJECT_WINDOW_MAX : 1;
    return s3_reserve(call->request, kho_min(len, (uint64_t)object_chunks_held(&bucket->store) *
                                                      OBJECT_CHUNK_SIZE));
}

void transfer_begin_turn(struct call *call, uint64_t len)
{
    const struct timespec end = {.tv_sec = (time_t)(clock_ms() / 1000) + TURN_WAIT_S};
    KHO_ASSERT(!call->has_turn);
    if (len >= LARGE_BYTES_MIN && !call->wide)
        call->has_turn = sem_clockwait(&call->api->turns, CLOCK_MONOTONIC, &end) == 0;
}

void transfer_end_turn(struct call *call)
{
    if (call->has_turn)
        sem_post(&call->api->turns);
    call->has_turn = false;
}

int transfer_read(struct call *call, const void **ret_bytes)
{
    transfer_begin_turn(call, call->source.head.info.size);
    int len = object_reader_next(&call->reader, ret_bytes);
    transfer_end_turn(call);
    return len;
}

int transfer_write(struct call *call, const void *bytes, size_t len)
{
    call->unsent_len += len;
    if (call->unsent_len >= OBJECT_CHUNK_SIZE)
        transfer_begin_turn(call, call->unsent_len);
    call->unsent_len %= OBJECT_CHUNK_SIZE;
    int status = object_writer_write(call->writer, bytes, len);
    transfer_end_turn(call);
    return status;
}
