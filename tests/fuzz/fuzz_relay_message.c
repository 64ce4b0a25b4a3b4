/* fuzz_relay_message.c: checks that no bytes from a worker lead a host relay outside its memory.
 *
 * The input is the content of the worker's ring. Each request that decodes is checked and copied
 * as by the relay's queue, which reads all that it points to. It must also encode again. */
#include "tests/fuzz/lib/fuzz.h"

#include <errno.h>

#include "client/lib/api/queue_ticket.h"
#include "client/lib/host_relay/message.h"

enum { FRAME_MAX = 1 << 16 };

static void *allocate(size_t size, void *arg)
{
    (void)arg;
    return size <= FRAME_MAX ? malloc(size) : NULL;
}

static void release(void *memory, void *arg)
{
    (void)arg;
    free(memory);
}

static const struct kho_heap heap = {allocate, release, NULL};

static void check_inside(const struct frame *frame, const void *pointer, size_t len)
{
    uintptr_t at = (uintptr_t)pointer - (uintptr_t)frame->bytes;
    KHO_ASSERT(pointer == NULL || (at <= frame->len && len <= frame->len - at));
}

static void check_request(const struct frame *frame, const struct kho_request *request)
{
    size_t count = request->items != NULL ? request_item_count(request) : 0;
    check_inside(frame, request->items, count * sizeof *request->items);
    check_inside(frame, request->feed_cursor, sizeof *request->feed_cursor);
    check_inside(frame, request->separator, 1);
    const char *texts[] = {request->collection, request->actor};
    for (size_t i = 0; i < KHO_COUNT_OF(texts); i++)
        check_inside(frame, texts[i], texts[i] != NULL ? strlen(texts[i]) + 1 : 0);
    for (size_t i = 0; i < count; i++) {
        check_inside(frame, request->items[i].key, request->items[i].key_len);
        check_inside(frame, request->items[i].value, request->items[i].value_len);
        check_inside(frame, request->items[i].token, sizeof(struct kho_token));
    }

    uint64_t cost;
    if (ticket_check(request, &cost) != 0)
        return;
    struct ticket *ticket = calloc(1, TICKET_SIZE);
    KHO_ASSERT(ticket != NULL && ticket_copy_request(ticket, &heap, request) == 0);
    (void)ticket_problem(ticket, 0);
    ticket_release_request(ticket, &heap);
    kho_completions_release(&ticket->completion, 1);
    free(ticket);
}

static void check_frame(struct frame *frame)
{
    const struct worker_message *message = worker_message_decode(frame);
    if (message == NULL)
        return;
    check_request(frame, &message->request);

    struct frame *copy = worker_message_encode(message, &heap);
    const struct worker_message *again = worker_message_decode(copy);
    KHO_ASSERT(again != NULL && again->id == message->id && copy->len <= frame->len);
    check_request(copy, &again->request);
    free(copy);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static struct channel_memory memory;
    struct channel channel;
    struct frame *frame;
    len = kho_min(len, RING_SIZE);
    memcpy(memory.requests.bytes, bytes, len);
    memory.requests.written = (uint32_t)len;
    channel_init(&channel, &memory, true, &heap);

    int status;
    while ((status = channel_receive(&channel, &frame)) == 1) {
        check_frame(frame);
        free(frame);
    }
    KHO_ASSERT(status == 0 || status == -EPROTO || status == -ENOMEM);
    free(channel.incoming);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const struct kho_token token;
    static const struct kho_feed_cursor cursor;
    const struct kho_item items[4] = {
        {.key = "0123456789abcdef", .key_len = 16, .value = "value", .value_len = 5},
        {.key = "fedcba9876543210", .key_len = 16, .token = &token}};
    const struct worker_message message = {
        .kind = WORKER_REQUEST,
        .request = {.tag = 1,
                    .operation = (int)n + 1,
                    .flags = n + 1 == KHO_OP_LIST_GROUP ? KHO_REQUEST_ORDERED : 0,
                    .collection = "people",
                    .items = items,
                    .count = 2,
                    .scan = 1,
                    .separator = "/",
                    .feed_cursor = &cursor,
                    .actor = "Lan"}};
    if (message.request.operation > KHO_OP_USAGE)
        return 0;

    struct frame *frame = worker_message_encode(&message, &heap);
    size_t len = kho_min(sizeof frame->len + frame->len, max);
    memcpy(to, (const uint8_t *)frame + offsetof(struct frame, len), len);
    free(frame);
    return len;
}
