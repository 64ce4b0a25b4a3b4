/* queue_parts.c: chooses the parts of a batch, and owns their results until the last has ended
 * (queue_parts.h).
 *
 * The results point into the responses, whose memory passes to the whole batch's completion, so no
 * value is copied again. Only parts_begin() allocates. */
#include "client/lib/api/queue_parts.h"

#include "client/lib/host_relay/channel.h"

enum {
    /* This lets a worker have 4,096 records of gets in flight. */
    EXPECTED_LEN_MIN = GET_BYTES_MAX / 4096,
    /* The expected length halves after a response with this many small records. */
    EXPECTED_LEN_RECORDS = 16
};

static_assert(PART_BYTES_MAX >= KHO_KEY_MAX + KHO_VALUE_MAX, "each item fits into a part");

struct parts {
    struct kho_completion whole; /* owns this struct, `results` and all that they point to */
    struct kho_result *results;
    uint32_t *places; /* for each item that is left in the request, the index of its result */
    /* The request begins with this many items whose values were cut off, with up to this length. */
    uint32_t cut_count, cut_len;
};

/* --- Choosing a part -------------------------------------------------------------------------- */

struct part part_of_write(const struct ticket *ticket)
{
    const struct kho_request *request = &ticket->request;
    if (ticket->cost <= PART_BYTES_MAX)
        return (struct part){.count = (uint32_t)request->count};

    uint32_t count = 0;
    for (uint64_t bytes = 0; count < request->count; count++) {
        const struct kho_item *item = &request->items[count];
        bytes += item->key_len + (item->value != nullptr ? item->value_len : 0);
        if (bytes > PART_BYTES_MAX)
            break;
    }
    KHO_ASSERT(count > 0);
    return (struct part){.count = count};
}

struct part part_of_get(const struct ticket *ticket, uint32_t expected_len, uint64_t calls)
{
    const struct parts *parts = ticket->parts;
    uint64_t count = ticket->request.count;
    uint64_t len = expected_len != 0 ? expected_len : KHO_VALUE_MAX;
    if (parts != nullptr && parts->cut_count > 0) {
        count = parts->cut_count;
        len = kho_max(len, parts->cut_len);
    }
    KHO_ASSERT(count > 0 && calls > 0 && len <= KHO_VALUE_MAX);
    if (count * len > PART_BYTES_MAX)
        count = PART_BYTES_MAX / len;

    /* A value that is cut off must be read again, so a worker with few calls uses its spare budget.
     * With the square, the shares of any number of calls add up to less than GET_BYTES_MAX. */
    calls = kho_min(calls, KHO_BATCH_MAX);
    len = kho_max(len, kho_min(PART_BYTES_MAX / (calls * calls * count), KHO_VALUE_MAX));
    return (struct part){.count = (uint32_t)count, .value_len_max = (uint32_t)len};
}

uint32_t parts_expected_len(uint32_t expected_len, const struct kho_completion *response)
{
    KHO_ASSERT(response->count > 0);
    uint64_t bytes = 0;
    for (size_t i = 0; i < response->count; i++)
        bytes += response->records[i].value_len;

    /* It rises at once, and falls gradually. */
    uint64_t fallen =
        (uint64_t)expected_len * EXPECTED_LEN_RECORDS / (EXPECTED_LEN_RECORDS + response->count);
    uint64_t len = kho_max(2 * bytes / response->count, fallen);
    return (uint32_t)kho_min(kho_max(len, EXPECTED_LEN_MIN), KHO_VALUE_MAX);
}

/* --- Collecting the results ------------------------------------------------------------------- */

/* Returns true if a get has failed because of its part's limit, and not because of the caller's. */
static bool is_cut_off(const struct ticket *ticket, size_t index, const struct kho_result *result)
{
    if (result->status != KHO_EVALUESIZE || ticket->request.operation != KHO_OP_GET)
        return false;
    size_t own_limit = ticket->request.items[index].value_len;
    return result->value_len <=
           (own_limit != 0 ? kho_min(own_limit, KHO_VALUE_MAX) : KHO_VALUE_MAX);
}

bool parts_remain(const struct ticket *ticket, const struct kho_completion *response)
{
    for (size_t i = 0; response->status > 0 && i < response->count; i++)
        if (is_cut_off(ticket, i, &response->records[i]))
            return true;
    return response->count < ticket->request.count;
}

bool parts_begin(struct ticket *ticket, const struct kho_heap *heap)
{
    const struct kho_request *request = &ticket->request;
    if (ticket->parts != nullptr)
        return true;

    size_t size = sizeof(struct parts);
    for (size_t i = 0; i < request->count; i++)
        size += sizeof(struct kho_result) + sizeof(uint32_t) + request->items[i].key_len;
    struct kho_completion whole = {.count = request->count};
    struct parts *parts = completion_allocate(&whole, heap, size);
    if (parts == nullptr)
        return false;
    *parts = (struct parts){.whole = whole, .results = (struct kho_result *)(parts + 1)};
    parts->places = (uint32_t *)(parts->results + request->count);

    /* These are the results of the items that never run. The request may be freed before that is
     * known. */
    uint8_t *key = (uint8_t *)(parts->places + request->count);
    for (uint32_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        struct kho_result *result = &parts->results[i];
        *result = (struct kho_result){.key = key, .key_len = item->key_len};
        if (item->key_len > 0)
            memcpy(key, item->key, item->key_len);
        if (request_is_write(request))
            result->outcome = item->token != nullptr ? KHO_IN_DOUBT : KHO_NOT_APPLIED;
        if (request_is_write(request) && item->token != nullptr)
            result->token = *item->token;
        key += item->key_len;
        parts->places[i] = i;
    }
    ticket->parts = parts;
    return true;
}

void parts_advance(struct ticket *ticket, struct kho_completion *response)
{
    struct parts *parts = ticket->parts;
    struct kho_item *items = (struct kho_item *)ticket->request.items;
    KHO_ASSERT(response->status >= 0 && response->count <= ticket->request.count);

    parts->cut_count -= (uint32_t)kho_min(parts->cut_count, response->count);
    if (parts->cut_count == 0)
        parts->cut_len = 0;

    /* The items that were cut off gather at the end of the part, next to the remaining ones. */
    size_t ended = response->count;
    for (size_t i = response->count; i-- > 0;) {
        const struct kho_result *result = &response->records[i];
        if (!is_cut_off(ticket, i, result)) {
            parts->results[parts->places[i]] = *result;
            continue;
        }
        ended--;
        items[ended] = items[i];
        parts->places[ended] = parts->places[i];
        parts->cut_count++;
        parts->cut_len = (uint32_t)kho_max(parts->cut_len, result->value_len);
    }

    ticket->request.items += ended;
    ticket->request.count -= ended;
    parts->places += ended;
    KHO_ASSERT(ticket->request.count > 0 && parts->cut_count <= ticket->request.count);
    completion_take_memory(&parts->whole, response);
}

void parts_finish(struct ticket *ticket)
{
    struct parts *parts = ticket->parts;
    struct kho_completion *rest = &ticket->completion, whole = parts->whole;
    ticket->parts = nullptr;
    if (rest->status < 0 && ticket->request.count == whole.count) {
        kho_completions_release(&whole, 1);
        return;
    }

    KHO_ASSERT(rest->status < 0 || rest->count == ticket->request.count);
    for (size_t i = 0; i < ticket->request.count; i++) {
        struct kho_result *result = &parts->results[parts->places[i]];
        if (rest->status >= 0) {
            *result = rest->records[i];
            continue;
        }
        result->status = result->outcome == KHO_IN_DOUBT ? KHO_EINDOUBT : rest->status;
        result->detail = rest->detail;
    }

    whole.tag = rest->tag;
    whole.operation = rest->operation;
    whole.records = parts->results;
    for (size_t i = 0; i < whole.count; i++)
        whole.status += whole.records[i].status != 0;
    completion_take_memory(&whole, rest);
    *rest = whole;
}
