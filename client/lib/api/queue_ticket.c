/* queue_ticket.c: checks and copies a request, and copies its results into a completion.
 *
 * A completion owns a chain of blocks. Each block names its heap, so the completion can outlive its
 * queue. A completion usually has one block, with the records followed by their keys and values. */
#include "client/lib/api/queue_ticket.h"

#include <errno.h>
#include <stdalign.h>

#include <internal/base/period.h>
#include <internal/proto/key.h>

#include "client/lib/base/label.h"
#include "client/lib/io/os.h"
#include "client/lib/kv/items.h"

enum {
    PAGE_MAX = 65536,
    GENERATED_KEY_SIZE = 16,
    RECORD_COST = 400, /* the bytes counted per record in flight, besides its key and value */
    FLAGS_KNOWN = KHO_REQUEST_WITH_VALUES | KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE |
                  KHO_REQUEST_KEPT_EXPIRY | KHO_REQUEST_ORDERED | KHO_REQUEST_REVERSE |
                  KHO_REQUEST_OBJECTS | KHO_REQUEST_HEADERS_ONLY | KHO_REQUEST_DISK_ORDER |
                  KHO_REQUEST_RESOLVE | KHO_REQUEST_ACCEPT_ABSENT | KHO_REQUEST_WAIT |
                  REQUEST_OBJECT_RECORDS | REQUEST_HEADS_ONLY | REQUEST_GROUPS_ONLY |
                  REQUEST_BORROW_VALUES,
    EXPIRY_LATE_MAX_S = 60,
    /* A period in a larger unit than seconds, or a small number of nanoseconds, is below this. */
    PERIOD_MIN_S = 86400
};

_Static_assert((int)KHO_OP_PUT == CLIENT_PUT && (int)KHO_OP_DEL == CLIENT_DEL &&
                   (int)KHO_OP_APPEND == CLIENT_APPEND && (int)KHO_OP_GET == CLIENT_GET &&
                   (int)KHO_OP_STAT == CLIENT_STAT,
               "an operation on records is passed to the core as its verb");

/* --- The memory of a completion --------------------------------------------------------------- */

struct block {
    struct kho_heap heap;
    struct block *next;
    void *adopted; /* NULL, or another allocation that is freed with this one */
    alignas(uint64_t) uint8_t bytes[];
};

void *completion_allocate(struct kho_completion *completion, const struct kho_heap *heap,
                          size_t size)
{
    struct block *block = os_allocate(heap, sizeof *block + size);
    if (block == NULL)
        return NULL;
    *block = (struct block){.heap = *heap, .next = completion->memory};
    completion->memory = block;
    return block->bytes;
}

const char *completion_copy_text(struct kho_completion *completion, const struct kho_heap *heap,
                                 const char *text)
{
    size_t size = strlen(text) + 1;
    char *copy = completion_allocate(completion, heap, size);
    return copy != NULL ? memcpy(copy, text, size) : NULL;
}

bool completion_adopt(struct kho_completion *completion, const struct kho_heap *heap,
                      void *allocation)
{
    if (completion_allocate(completion, heap, 0) == NULL)
        return false;
    ((struct block *)completion->memory)->adopted = allocation;
    return true;
}

void completion_take_memory(struct kho_completion *to, struct kho_completion *from)
{
    while (from->memory != NULL) {
        struct block *block = from->memory;
        from->memory = block->next;
        block->next = to->memory;
        to->memory = block;
    }
}

/* Frees the memory of the latest completion_allocate(). */
static void completion_release_block(struct kho_completion *completion)
{
    struct block *block = completion->memory;
    struct kho_heap heap = block->heap;
    completion->memory = block->next;
    os_release(&heap, block->adopted);
    os_release(&heap, block);
}

void kho_completions_release(struct kho_completion *completions, size_t count)
{
    for (size_t i = 0; completions != NULL && i < count; i++) {
        struct kho_completion *completion = &completions[i];
        while (completion->memory != NULL)
            completion_release_block(completion);
        completion->count = 0;
        completion->records = NULL;
        completion->detail = NULL;
        completion->feed_cursor = NULL;
    }
}

/* --- Requests --------------------------------------------------------------------------------- */

bool ticket_deletes(const struct kho_request *request)
{
    return request->operation == KHO_OP_DEL || request_is_erasure(request);
}

static bool has_values(const struct kho_request *request)
{
    return request->operation == KHO_OP_PUT || request->operation == KHO_OP_APPEND ||
           request->operation == KHO_OP_RECEIPT_ADVANCE;
}

static bool copies_values(const struct kho_request *request)
{
    return has_values(request) && (request->flags & REQUEST_BORROW_VALUES) == 0;
}

/* Works like ticket_check() for the item of KHO_OP_RECEIPT_ADVANCE. */
static int receipt_check(const struct kho_item *item, uint64_t *ret_cost)
{
    if (item == NULL || item->key_len != 0)
        return -EINVAL;
    if (item->value == NULL || item->value_len > KHO_RECEIPT_SIZE_MAX)
        return KHO_ERECEIPT;
    *ret_cost = item->value_len + RECORD_COST;
    return 0;
}

/* Checks the items of KHO_OP_LIST_GROUP. Those after the first are bounds, and may be empty. */
static int group_check(const struct kho_request *request)
{
    int error = 0;
    uint64_t bytes;
    for (size_t i = 0; error == 0 && i < request_item_count(request); i++)
        if (i == 0 || request->items[i].key_len > 0)
            error = items_check(CLIENT_STAT, request->collection, &request->items[i], 1, &bytes);
    return error;
}

int ticket_check(const struct kho_request *request, uint64_t *ret_cost)
{
    /* The operations range from KHO_OP_PUT to KHO_OP_USAGE, but an event is only ever a
     * completion. */
    if (request == NULL || request->tag == 0 || request->operation < KHO_OP_PUT ||
        request->operation == KHO_OP_EVENT || request->operation > KHO_OP_USAGE ||
        (request->flags & ~(unsigned)FLAGS_KNOWN) != 0 ||
        !reserved_is_zero(request->reserved, KHO_COUNT_OF(request->reserved)))
        return -EINVAL;

    if ((request->flags & KHO_REQUEST_WAIT) != 0 && (request->flags & KHO_REQUEST_PRIVATE) == 0)
        return -EINVAL;

    bool group = request->operation == KHO_OP_LIST_GROUP;
    bool ordered = (request->flags & KHO_REQUEST_ORDERED) != 0;
    bool reverse = (request->flags & KHO_REQUEST_REVERSE) != 0;
    if ((ordered && !group) || (reverse && !ordered))
        return -EINVAL;

    /* The operations up to KHO_OP_APPEND are the writes: put, delete and append. */
    bool is_single_write = request->operation <= KHO_OP_APPEND && request->count == 1;
    if ((request->flags & KHO_REQUEST_RESOLVE) != 0 && !is_single_write)
        return -EINVAL;

    if (request->operation == KHO_OP_RECEIPT_ADVANCE)
        return receipt_check(request->items, ret_cost);
    /* ticket_problem() refuses an erasure without items, and can explain why. */
    if (request_counts_items(request) && (request->count > 0 || !request_is_erasure(request))) {
        uint64_t bytes;
        int verb = request_is_erasure(request) ? CLIENT_DEL : request->operation;
        int error = items_check((enum client_verb)verb, request->collection, request->items,
                                request->count, &bytes);
        if (error == 0)
            *ret_cost = bytes + request->count * RECORD_COST;
        return error;
    }

    if ((request_has_collection(request) && request->collection == NULL) ||
        (group && request->items == NULL) ||
        ((request->operation == KHO_OP_LIST || group) &&
         (request->count < 1 || request->count > PAGE_MAX)) ||
        (operation_has_scan(request->operation) && request->scan == 0))
        return -EINVAL;
    if (request_has_collection(request) &&
        !key_name_valid(request->collection, strlen(request->collection)))
        return KHO_ECOLLECTIONNAME;

    /* A request without a cost never waits for room, so the counters of a full queue can be
     * read. */
    int error = group ? group_check(request) : 0;
    if (error == 0)
        *ret_cost = request->operation == KHO_OP_COUNTERS ? 0 : RECORD_COST;
    return error;
}

/* Copies `len` bytes to *at and advances *at. Returns the copy, or NULL if `bytes` is NULL. */
static const void *bytes_copy(uint8_t **at, const void *bytes, size_t len)
{
    if (bytes == NULL)
        return NULL;
    void *copy = memcpy(*at, bytes, len);
    *at += len;
    return copy;
}

/* Copies the items, then their keys, values and tokens, to `items`. Returns the end of the copy. */
static uint8_t *items_copy(const struct kho_request *request, struct kho_item *items)
{
    size_t count = request_item_count(request);
    uint8_t *at = (uint8_t *)(items + count);
    for (size_t i = 0; i < count; i++) {
        const struct kho_item *from = &request->items[i];
        items[i] = *from;
        items[i].key = bytes_copy(&at, from->key, from->key_len);
        if (copies_values(request))
            items[i].value = bytes_copy(&at, from->value, from->value_len);
        else if (!has_values(request))
            items[i].value = NULL;
        if (items[i].value == NULL && from->value != NULL)
            items[i].value_len = 0; /* a get must not take this length for a limit */
        items[i].token = bytes_copy(&at, from->token, sizeof *from->token);
    }
    return at;
}

int ticket_copy_request(struct ticket *ticket, const struct kho_heap *heap,
                        const struct kho_request *request)
{
    ticket->request = *request;

    /* ticket_problem() refuses an invalid actor later, in a completion that can explain why. */
    ticket->actor_invalid = !label_actor_valid(request->actor);
    if (request->actor != NULL && !ticket->actor_invalid)
        ticket->request.actor = memcpy(ticket->actor, request->actor, strlen(request->actor) + 1);
    if (!request_has_collection(request) && request_item_count(request) == 0)
        return 0;

    /* One block holds the remaining inputs. The byte after the name is for the separator of a new
     * collection. */
    const char *name = request_has_collection(request) ? request->collection : "";
    size_t name_size = strlen(name) + 1;
    size_t input_size = name_size + 1, results_size = 0;
    input_size += request->operation == KHO_OP_FEED ? sizeof *request->feed_cursor : 0;
    for (size_t i = 0, count = request_item_count(request); i < count; i++) {
        const struct kho_item *item = &request->items[i];
        input_size += sizeof *item + item->key_len +
                      (copies_values(request) ? item->value_len : 0) +
                      (item->token != NULL ? sizeof *item->token : 0);

        /* The result of an append may have a generated key, which the item lacks. */
        results_size += sizeof(struct kho_result) + kho_max(item->key_len, GENERATED_KEY_SIZE);
    }

    ticket->input =
        input_size <= TICKET_SMALL_INPUT_SIZE ? ticket->small_input : os_allocate(heap, input_size);
    if (ticket->input == NULL)
        return -ENOMEM;

    uint8_t *at = items_copy(request, ticket->input);
    ticket->request.items = ticket->input;
    ticket->request.collection = bytes_copy(&at, name, name_size);
    if (request->operation == KHO_OP_COLLECTION_CREATE)
        ticket->request.separator = bytes_copy(&at, request->separator, 1);
    if (request->operation == KHO_OP_FEED)
        ticket->request.feed_cursor =
            bytes_copy(&at, request->feed_cursor, sizeof *request->feed_cursor);

    /* The writes are the operations up to KHO_OP_APPEND. Their results are allocated in advance, so
     * that a lack of memory cannot hide an outcome. */
    if (request->operation > KHO_OP_APPEND)
        return 0;
    ticket->completion.records = completion_allocate(&ticket->completion, heap, results_size);
    return ticket->completion.records != NULL ? 0 : -ENOMEM;
}

void ticket_release_request(struct ticket *ticket, const struct kho_heap *heap)
{
    if (ticket->input != ticket->small_input)
        os_release(heap, ticket->input);
    ticket->input = NULL;
}

/* --- Implausible requests --------------------------------------------------------------------- */

/* Each of these functions returns NULL, or a sentence that names the problem and the remedy. */

static const char *expiry_problem(const struct kho_request *request, uint64_t wall_ms)
{
    if ((request->flags & KHO_REQUEST_KEPT_EXPIRY) != 0)
        return NULL;
    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        if (item->expires_s != 0 &&
            (uint64_t)item->expires_s + EXPIRY_LATE_MAX_S < wall_ms / 1000 && item->token == NULL &&
            item->condition != KHO_IF_NEWER)
            return "an expiry time is in the past, so the record would be deleted; give the time "
                   "at which it expires, not how long it lives";
    }
    return NULL;
}

static const char *settings_problem(const struct kho_request *request)
{
    if (request->replicas > KHO_MAP_REPLICAS_MAX)
        return "a collection cannot have that many replicas; leave the number to the cluster";
    if (request->retention_s != 0 && request->retention_s < PERIOD_MIN_S)
        return "the retention is below one day; check its unit, or set such a short retention "
               "with 'kho collection set'";
    if (request->locked_for_s > UINT32_MAX)
        return "the lock is longer than 136 years; check its unit";
    if (request->retention_s != 0 &&
        period_ms(request->retention_s) < period_ms(request->locked_for_s))
        return "the retention is shorter than the lock; lengthen it, or set none";
    if (request->keep_deletes_s != 0 && request->keep_deletes_s < PERIOD_MIN_S)
        return "the period of keeping deletes is below the minimum of one day; check its unit";
    return NULL;
}

static const char *erasure_problem(const struct kho_request *request)
{
    bool groups = request->operation == KHO_OP_ERASE_GROUPS;
    if (request->count == 0 ||
        request->count > (groups ? KHO_RECEIPT_GROUPS_MAX : KHO_RECEIPT_KEYS_MAX))
        return "give 1 to 4,096 keys or 1 to 256 groups per erasure";
    return NULL;
}

const char *ticket_problem(const struct ticket *ticket, uint64_t wall_ms)
{
    const struct kho_request *request = &ticket->request;
    if (ticket->actor_invalid)
        return "the actor is invalid; use at most 255 bytes of UTF-8 without control characters";
    if (request->operation == KHO_OP_PUT || request->operation == KHO_OP_APPEND)
        return expiry_problem(request, wall_ms);
    if (request->operation == KHO_OP_COLLECTION_CREATE)
        return settings_problem(request);
    return request_is_erasure(request) ? erasure_problem(request) : NULL;
}

/* --- Results ---------------------------------------------------------------------------------- */

static size_t records_size(const struct kho_result *records, size_t count)
{
    size_t size = count * sizeof *records;
    for (size_t i = 0; i < count; i++)
        size += records[i].key_len + (records[i].value != NULL ? records[i].value_len : 0);
    return size;
}

int ticket_store_records(struct ticket *ticket, const struct kho_heap *heap,
                         const struct kho_result *records, size_t count)
{
    struct kho_completion *completion = &ticket->completion;

    /* A write already has memory for its results, from ticket_copy_request(). */
    struct kho_result *to = (struct kho_result *)completion->records;
    KHO_ASSERT(to == NULL || count == ticket->request.count);
    if (to != NULL && completion->count > 0 && to->detail != NULL)
        completion_release_block(completion); /* the detail of the previous attempt to resolve */
    if (to == NULL)
        to = completion_allocate(completion, heap, records_size(records, count));
    if (to == NULL)
        return -ENOMEM;

    uint8_t *at = (uint8_t *)(to + count);
    const char *detail = NULL, *detail_copy = NULL; /* records often share their detail */
    int failed = 0;
    for (size_t i = 0; i < count; i++) {
        const struct kho_result *from = &records[i];
        to[i] = *from;
        to[i].key = bytes_copy(&at, from->key, from->key_len);
        to[i].value = bytes_copy(&at, from->value, from->value_len);
        if (from->detail != NULL && from->detail != detail) {
            detail = from->detail;
            detail_copy = completion_copy_text(completion, heap, detail);
        }
        to[i].detail = from->detail != NULL ? detail_copy : NULL;
        failed += from->status != 0;
    }

    completion->records = to;
    completion->count = count;
    return failed;
}

int ticket_adopt_record(struct ticket *ticket, const struct kho_heap *heap,
                        const struct kho_result *record, void *allocation)
{
    struct kho_result without_value = *record;
    without_value.value = NULL;
    int status = ticket_store_records(ticket, heap, &without_value, 1);
    if (status < 0) {
        os_release(heap, allocation);
        return status;
    }
    ((struct block *)ticket->completion.memory)->adopted = allocation;
    ((struct kho_result *)ticket->completion.records)->value = record->value;
    return status;
}
