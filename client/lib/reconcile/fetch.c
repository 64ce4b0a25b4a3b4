/* fetch.c: sends one READ request for a list of fingerprints, and verifies the records that it
 * returns.
 *
 * The entries of the response may arrive in any order, over several frames. A record that is too
 * large for one frame arrives as a header in its own frame (KHO_FRAME_LARGE), followed by DATA
 * frames. These are assembled in one buffer of the exact size. Before the owner sees a record, its
 * format, collection, fingerprint and partition are verified. So is its content hash, if the value
 * was read.
 *
 * The whole fetch fails if the request fails or the response is malformed (KHO_EMALFORMED). A
 * damaged record fails only its own entry. */
#include "client/lib/reconcile/fetch.h"

#include <internal/base/object_summary.h>
#include <internal/proto/value_codec.h>

static void fetch_release(struct client *client, struct fetch *fetch)
{
    client_release(client, fetch->body);
    client_release(client, fetch->large);
    fetch->body = NULL;
    fetch->large = NULL;
    fetch->active = false;
}

void fetch_stop(struct client *client, struct fetch *fetch)
{
    if (!fetch->active)
        return;
    request_drop(client, &fetch->request);
    fetch_release(client, fetch);
}

static void fetch_fail(struct client *client, struct fetch *fetch, int status, struct kho_now now)
{
    fetch_stop(client, fetch);
    fetch->end(client, fetch, status, now);
}

int fetch_check(const struct client *client, uint32_t id, uint32_t partition,
                struct key_fingerprint fingerprint, const struct record *record)
{
    if (record->collection != id)
        return KHO_EDAMAGED;
    if (!client_has_map(client))
        return KHO_EEPOCHOLD;
    if (map_collection_by_id(&client->map, id) < 0)
        return KHO_ENOCOLLECTION;

    struct key_scheme scheme = map_key_scheme(&client->map, id);
    struct key_hash hash;
    if (key_locate(&scheme, record->key, record->key_len, &hash) != partition ||
        key_fingerprint_compare(key_fingerprint(hash), fingerprint) != 0)
        return KHO_EDAMAGED;

    if (record->value != NULL && !value_matches(record, client->chunk_scratch))
        return KHO_EDAMAGED;
    return 0;
}

/* Verifies one entry and passes it to the owner. */
static void fetch_deliver(struct client *client, struct fetch *fetch, uint32_t index, int status,
                          uint8_t state, const struct record *record, struct kho_now now)
{
    const struct fetch_key *query = &fetch->keys[index];
    KHO_ASSERT(index < fetch->count);
    fetch->responded[index] = true;
    fetch->unanswered--;
    if (status == 0 && record != NULL)
        status =
            fetch_check(client, fetch->collection, query->partition, query->fingerprint, record);
    fetch->record(client, fetch, query->tag, status, state, status == 0 ? record : NULL, now);
}

/* Starts to assemble a large record from its header and key. The value follows in DATA frames. */
static int fetch_large_begin(struct client *client, struct fetch *fetch, uint32_t index,
                             uint8_t state, const uint8_t *bytes, size_t len)
{
    struct record record;
    int header = record_decode_header(bytes, len, &record);
    if (header < 0 || (size_t)header != len || fetch->large != NULL || record_is_tombstone(&record))
        return KHO_EMALFORMED;

    fetch->large_size = len + record.stored_len;
    fetch->large = client_allocate(client, fetch->large_size);
    if (fetch->large == NULL)
        return -ENOMEM;

    memcpy(fetch->large, bytes, len);
    fetch->large_len = len;
    fetch->large_index = index;
    fetch->large_state = state;
    return 0;
}

static int fetch_large_data(struct client *client, struct fetch *fetch,
                            const struct wire_header *header, const uint8_t *bytes, size_t len,
                            struct kho_now now)
{
    if (fetch->large == NULL || len > fetch->large_size - fetch->large_len)
        return KHO_EMALFORMED;

    if (len > 0)
        memcpy(fetch->large + fetch->large_len, bytes, len);
    fetch->large_len += len;
    if ((header->flags & KHO_FRAME_LAST_DATA) == 0)
        return 0;

    struct record record;
    if (fetch->large_len != fetch->large_size ||
        record_decode(fetch->large, fetch->large_len, &record) < 0)
        return KHO_EMALFORMED;

    /* The callback may stop the fetch. The buffer is detached first, so that the stop does not free
     * the record in use. */
    uint8_t *borrowed = fetch->large;
    fetch->large = NULL;
    fetch->summary = NULL;
    fetch_deliver(client, fetch, fetch->large_index, 0, fetch->large_state, &record, now);
    client_release(client, borrowed);
    return 0;
}

/* Returns true if the response may still have an entry for the key at `index`. A large record does
 * not count as `responded` until it is complete, so that the owner can tell which keys a failed
 * fetch has left without a result. */
static bool fetch_expects(const struct fetch *fetch, uint32_t index)
{
    bool arriving = fetch->large != NULL && fetch->large_index == index;
    return index < fetch->count && !fetch->responded[index] && !arriving;
}

/* Processes one entry of a READ response. Returns its size in bytes, or an error. */
static int fetch_entry(struct client *client, struct fetch *fetch, const struct wire_header *header,
                       const uint8_t *bytes, size_t len, struct kho_now now)
{
    struct wire_read_response response;
    if (len < WIRE_READ_RESPONSE)
        return KHO_EMALFORMED;
    wire_read_response_decode(bytes, &response);
    len -= WIRE_READ_RESPONSE;

    /* Only a large record may be longer than the frame, because its value follows separately. */
    bool large = (header->flags & KHO_FRAME_LARGE) != 0;
    if (!fetch_expects(fetch, response.index) || response.status > 0 ||
        (response.record_len > len && !large))
        return KHO_EMALFORMED;

    const uint8_t *at = bytes + WIRE_READ_RESPONSE;
    fetch->summary = NULL;
    int size = (int)(WIRE_READ_RESPONSE + response.record_len);
    if (response.status != 0 || response.state == WIRE_ABSENT) {
        if (response.record_len > len)
            return KHO_EMALFORMED;
        fetch_deliver(client, fetch, response.index, response.status, response.state, NULL, now);
        return size;
    }

    if (response.state != WIRE_PRESENT && response.state != WIRE_TOMBSTONE)
        return KHO_EMALFORMED;
    if (large) {
        if (header->count != 1)
            return KHO_EMALFORMED;
        int rc = fetch_large_begin(client, fetch, response.index, response.state, at, len);
        return rc != 0 ? rc : (int)(WIRE_READ_RESPONSE + len);
    }

    struct record record;
    bool header_only = fetch->keys[response.index].header_only;
    int used = header_only ? record_decode_header(at, response.record_len, &record)
                           : record_decode(at, response.record_len, &record);
    if (used < 0 || (uint32_t)used != response.record_len ||
        record_is_tombstone(&record) != (response.state == WIRE_TOMBSTONE) ||
        !object_summary_valid(at + used, response.summary_len, len - response.record_len,
                              record.raw_len))
        return KHO_EMALFORMED;

    if (response.summary_len > 0)
        fetch->summary = at + used;
    fetch_deliver(client, fetch, response.index, 0, response.state, &record, now);
    return size + (int)response.summary_len;
}

static void fetch_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct fetch *fetch = request->owner;
    uint32_t serial =
        fetch->start_count; /* a record callback may stop the fetch and start it again */
    int rc = 0;

    if (header->type == WIRE_DATA) {
        rc = fetch_large_data(client, fetch, header, body, len, now);
        if (rc != 0)
            fetch_fail(client, fetch, rc, now);
        return;
    }

    for (uint32_t i = 0; i < header->count; i++) {
        rc = fetch_entry(client, fetch, header, body, len, now);
        if (!fetch->active || fetch->start_count != serial)
            return;
        if (rc < 0)
            break;
        body += rc;
        len -= (size_t)rc;
    }

    if (rc < 0 || len != 0)
        fetch_fail(client, fetch, rc < 0 ? rc : KHO_EMALFORMED, now);
}

static void fetch_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct fetch *fetch = request->owner;
    if (status == 0 && (fetch->unanswered != 0 || fetch->large != NULL))
        status = KHO_EMALFORMED;
    fetch_release(client, fetch);
    fetch->end(client, fetch, status, now);
}

int fetch_start(struct client *client, struct fetch *fetch, const struct fetch_key *keys,
                uint32_t count, struct kho_now now)
{
    KHO_ASSERT(!fetch->active && count > 0 && count <= FETCH_MAX);

    uint32_t len = count * WIRE_READ_REQUEST;
    for (uint32_t i = 0; i < count; i++)
        len += keys[i].key_len;
    KHO_ASSERT(KHO_FRAME_HEADER + len + WIRE_LABEL_MAX <= KHO_FRAME_MAX);
    uint8_t *to = fetch->body = client_allocate(client, len);
    if (fetch->body == NULL)
        return -ENOMEM;

    /* A fingerprint has only the top byte of the hash's low half, so the shift puts it back. */
    uint32_t shard = routing_shard(client, fetch->node, keys[0].partition);
    uint16_t header_mode = fetch->looks_up ? KHO_READ_SUMMARY : KHO_READ_HEADER;
    for (uint32_t i = 0; i < count; i++) {
        struct wire_read_request query = {
            .collection = fetch->collection,
            .mode = keys[i].header_only ? header_mode : KHO_READ_RECORD,
            .partition = keys[i].partition,
            .hash = {.low = (uint64_t)keys[i].fingerprint.low << 56,
                     .high = keys[i].fingerprint.high},
            .key = keys[i].key,
            .key_len = keys[i].key_len,
        };
        KHO_ASSERT(routing_shard(client, fetch->node, keys[i].partition) == shard);
        wire_read_request_encode(&query, to);
        to += WIRE_READ_REQUEST + query.key_len;
        fetch->keys[i] = keys[i];
        fetch->responded[i] = false;
    }

    fetch->count = count;
    fetch->unanswered = count;
    fetch->request = (struct request){
        .type = WIRE_READ,
        .count = (uint16_t)count,
        .body = fetch->body,
        .body_len = len,
        .deadline_ns = fetch->deadline_ns,
        .stall_ns = fetch->stall_ns,
        .strict = fetch->strict,
        .frame = fetch_frame,
        .end = fetch_ended,
        .label = fetch->label,
        .owner = fetch,
    };

    int rc = request_send(client, &fetch->request, fetch->node, shard, now);
    if (rc != 0) {
        client_release(client, fetch->body);
        fetch->body = NULL;
        return rc;
    }

    fetch->active = true;
    fetch->start_count++;
    return 0;
}
