/* message.c: encodes and decodes the messages of message.h.
 *
 * One function per message walks through its parts. It runs once to measure the frame, once to fill
 * it, and once in the receiver, so the three cannot disagree about the format.
 *
 * Decoding fails if a part exceeds the frame, a text has no terminator, or bytes are left over. */
#include "client/lib/host_relay/message.h"

#include <stdckdint.h>

#include "client/lib/base/request_shape.h"
#include "client/lib/io/os.h"

struct walk {
    enum { MEASURE, ENCODE, DECODE } mode;
    uint8_t *bytes;
    uint64_t at, len;
    bool failed;
};

/* Visits the `count` elements to which the pointer at `member` points. Returns them, or NULL if the
 * pointer is NULL or decoding has failed. Unless the walk only measures, they lie in the frame, and
 * their own pointers must be visited next. */
static void *walk_array(struct walk *walk, void *member, uint64_t count, size_t element_size)
{
    void *from;
    memcpy(&from, member, sizeof from);
    if (from == NULL || walk->failed)
        return NULL;

    /* `len` and `at` are multiples of 8, so the padding fits if the elements do. */
    uint64_t size;
    if (ckd_mul(&size, count, element_size) ||
        (walk->mode == DECODE && size > walk->len - walk->at)) {
        walk->failed = true;
        return NULL;
    }
    uint64_t at = walk->at, padding = -size % 8;
    walk->at += size + padding;
    if (walk->mode == MEASURE)
        return from;

    uint8_t *part = walk->bytes + at;
    uintptr_t pointer = walk->mode == DECODE ? (uintptr_t)part : 1;
    if (walk->mode == ENCODE) {
        if (padding > 0)
            memset(part + size + padding - 8, 0, 8);
        memcpy(part, from, size);
    }
    memcpy(member, &pointer, sizeof pointer);
    return part;
}

static void walk_text(struct walk *walk, const char **member)
{
    if (*member == NULL)
        return;
    uint64_t own_size = walk->mode != DECODE ? strlen(*member) + 1 : 0, *source = &own_size;
    const uint64_t *size = walk_array(walk, &source, 1, sizeof *size);
    const char *text = size != NULL ? walk_array(walk, member, *size, 1) : NULL;
    walk->failed |= text == NULL || *size == 0 || text[*size - 1] != '\0';
}

/* Zeroes what follows the text in an array, because that may be left over from another worker. */
static void walk_text_array(const struct walk *walk, char *text, size_t size)
{
    size_t len = strnlen(text, size - 1);
    if (walk->mode != MEASURE)
        memset(text + len, 0, size - len);
}

/* Zeroes the padding behind the member that ends at `end`, for the same reason. */
static void walk_padding(const struct walk *walk, void *end)
{
    if (walk->mode == ENCODE)
        memset(end, 0, -(uintptr_t)end % 8);
}

static void *walk_worker_message(struct walk *walk, void *source)
{
    struct worker_message *message = walk_array(walk, &source, 1, sizeof *message);
    if (message == NULL)
        return NULL;

    struct kho_request *request = &message->request;
    walk_text(walk, &request->collection);
    walk_text(walk, &request->actor);
    walk_array(walk, &request->separator, 1, 1);
    walk_array(walk, &request->feed_cursor, 1, sizeof *request->feed_cursor);

    size_t count = request_item_count(request);
    struct kho_item *items = walk_array(walk, &request->items, count, sizeof *items);
    for (size_t i = 0; items != NULL && i < count; i++) {
        walk_array(walk, &items[i].key, items[i].key_len, 1);
        walk_array(walk, &items[i].value, items[i].value_len, 1);
        walk_array(walk, &items[i].token, 1, sizeof *items[i].token);
    }
    return message;
}

static void walk_records(struct walk *walk, struct kho_completion *completion)
{
    struct kho_result *records =
        walk_array(walk, &completion->records, completion->count, sizeof *records);
    for (size_t i = 0; records != NULL && i < completion->count; i++) {
        walk_padding(walk, &records[i].version.writer + 1);
        walk_array(walk, &records[i].key, records[i].key_len, 1);
        walk_array(walk, &records[i].value, records[i].value_len, 1);
        walk_text(walk, &records[i].detail);
    }
}

static void walk_collections(struct walk *walk, struct kho_completion *completion)
{
    struct kho_collection_info *collections =
        walk_array(walk, &completion->collections, completion->count, sizeof *collections);
    for (size_t i = 0; collections != NULL && i < completion->count; i++)
        walk_text(walk, &collections[i].name);
}

static void walk_counters(struct walk *walk, struct kho_completion *completion)
{
    struct kho_counter *counters =
        walk_array(walk, &completion->counters, completion->count, sizeof *counters);
    for (size_t i = 0; counters != NULL && i < completion->count; i++)
        walk_text_array(walk, counters[i].name, sizeof counters[i].name);
}

static void walk_event(struct walk *walk, struct kho_completion *completion)
{
    struct kho_event *event = walk_array(walk, &completion->event, 1, sizeof *event);
    walk->failed |= event == NULL;
    if (event == NULL)
        return;
    walk_text_array(walk, event->code, sizeof event->code);
    walk_text_array(walk, event->node, sizeof event->node);
    walk_text_array(walk, event->message, sizeof event->message);
}

static void *walk_relay_message(struct walk *walk, void *source)
{
    struct relay_message *message = walk_array(walk, &source, 1, sizeof *message);
    if (message == NULL)
        return NULL;

    struct kho_completion *completion = &message->completion;
    if (walk->mode != MEASURE)
        completion->memory = NULL;
    walk_padding(walk, &completion->done + 1);
    walk_text(walk, &completion->detail);
    walk_array(walk, &completion->feed_cursor, 1, sizeof *completion->feed_cursor);

    switch (completion->operation) {
    case KHO_OP_COLLECTIONS:
    case KHO_OP_COLLECTIONS_GRANTED:
        walk_collections(walk, completion);
        break;
    case KHO_OP_COUNTERS:
    case KHO_OP_USAGE:
        walk_counters(walk, completion);
        break;
    case KHO_OP_EVENT:
        walk_event(walk, completion);
        break;
    case KHO_OP_ERASE:
    case KHO_OP_ERASE_GROUPS:
    case KHO_OP_RECEIPT_ADVANCE:
        walk_array(walk, &completion->receipt, completion->count, 1);
        break;
    default:
        walk_records(walk, completion);
        break;
    }
    return message;
}

typedef void *walk_fn(struct walk *walk, void *source);

static struct frame *encode(walk_fn *walk_message, const void *message, const struct kho_heap *heap)
{
    struct walk measure = {.mode = MEASURE};
    walk_message(&measure, (void *)message);
    struct frame *frame = os_allocate(heap, sizeof *frame + measure.at);
    if (frame == NULL)
        return NULL;

    struct walk fill = {.mode = ENCODE, .bytes = frame->bytes};
    walk_message(&fill, (void *)message);
    KHO_ASSERT(!fill.failed && fill.at == measure.at);
    frame->len = fill.at;
    return frame;
}

static void *decode(walk_fn *walk_message, struct frame *frame)
{
    struct walk walk = {
        .mode = DECODE, .bytes = frame->bytes, .len = frame->len, .failed = frame->len % 8 != 0};
    void *message = walk_message(&walk, frame->bytes);
    return !walk.failed && walk.at == walk.len ? message : NULL;
}

struct frame *worker_message_encode(const struct worker_message *message,
                                    const struct kho_heap *heap)
{
    struct worker_message own = *message;
    struct kho_request *request = &own.request;
    if (message->kind != WORKER_REQUEST || !request_has_collection(request))
        request->collection = NULL;
    if (request->operation != KHO_OP_COLLECTION_CREATE)
        request->separator = NULL;
    if (request->operation != KHO_OP_FEED)
        request->feed_cursor = NULL;
    return encode(walk_worker_message, &own, heap);
}

struct frame *relay_message_encode(const struct relay_message *message, const struct kho_heap *heap)
{
    return encode(walk_relay_message, message, heap);
}

struct worker_message *worker_message_decode(struct frame *frame)
{
    return decode(walk_worker_message, frame);
}

struct relay_message *relay_message_decode(struct frame *frame)
{
    return decode(walk_relay_message, frame);
}
