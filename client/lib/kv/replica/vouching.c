/* vouching.c: see vouching.h. Only the nodes check the signatures. The only possible failure is
 * lack of memory. */
#include "client/lib/kv/replica/vouching.h"

enum {
    /* The vouchers of one key op leave room for a write block and its labels. */
    VOUCHERS_BYTES_MAX = 160 << 10,
    /* The records of one PREPARE should fit into about two frames, each of which repeats their
     * vouchers. Larger ones still share a signature, because a small voucher is cheap to repeat. */
    BATCH_BYTES = 400 << 10,
    BATCH_RECORDS_MIN = 32
};

struct shared_voucher {
    uint32_t refs, len;
    uint8_t bytes[];
};

struct vouching {
    uint8_t digest[CRYPTO_DIGEST_SIZE];
    uint32_t count;
    struct shared_voucher *vouchers[REPLICA_INDEXES_MAX];
};

static struct vouching *vouching_of(const struct key_op *key_op)
{
    return &key_op->call->vouchings[key_op->index];
}

static void vouching_clear(struct client *client, struct vouching *vouching)
{
    while (vouching->count > 0)
        shared_voucher_release(client, vouching->vouchers[--vouching->count]);
}

int vouching_begin(struct client *client, struct key_op *key_op, const struct record *record)
{
    struct kv_call *call = key_op->call;
    if (call->vouchings == NULL)
        call->vouchings = client_allocate_zeroed(client, call->count * sizeof *call->vouchings);
    if (call->vouchings == NULL)
        return -ENOMEM;
    vouching_clear(client, vouching_of(key_op));
    return voucher_digest(client->crypto, call->lock, record, vouching_of(key_op)->digest);
}

const uint8_t *vouching_digest(const struct key_op *key_op)
{
    return vouching_of(key_op)->digest;
}

void vouchings_free(struct client *client, struct kv_call *call)
{
    if (call->vouchings == NULL)
        return;
    for (uint32_t i = 0; i < call->count; i++)
        vouching_clear(client, &call->vouchings[i]);
    client_release(client, call->vouchings);
}

bool vouching_prepare_is_full(const struct client *client, uint32_t count, uint64_t record_bytes)
{
    const uint32_t replicas = client->map.width * (client->map.previous_count > 0 ? 2u : 1u);
    const uint64_t voucher_bytes = (uint64_t)replicas * voucher_size(count + 1);
    if (count == VOUCHER_SUBJECTS_MAX || voucher_bytes > VOUCHERS_BYTES_MAX)
        return true;
    return count >= BATCH_RECORDS_MIN && record_bytes + voucher_bytes > BATCH_BYTES;
}

/* --- Receiving -------------------------------------------------------------------------------- */

struct shared_voucher *shared_voucher_create(struct client *client, const uint8_t *bytes,
                                             uint32_t len)
{
    struct shared_voucher *voucher = client_allocate(client, sizeof *voucher + len);
    if (voucher == NULL)
        return NULL;
    voucher->refs = 1;
    voucher->len = len;
    memcpy(voucher->bytes, bytes, len);
    return voucher;
}

void shared_voucher_release(struct client *client, struct shared_voucher *voucher)
{
    if (voucher != NULL && --voucher->refs == 0)
        client_release(client, voucher);
}

void vouching_add(struct key_op *key_op, struct shared_voucher *voucher)
{
    struct vouching *vouching = vouching_of(key_op);
    KHO_ASSERT(vouching->count < key_op->replica_count); /* a replica promises a ballot once */
    vouching->vouchers[vouching->count++] = voucher;
    voucher->refs++;
}

bool vouching_is_shared(const struct key_op *a, const struct key_op *b)
{
    if (!a->vouched || !b->vouched)
        return a->vouched == b->vouched;
    const struct vouching *one = vouching_of(a), *other = vouching_of(b);
    bool same = one->count == other->count;
    for (uint32_t i = 0; same && i < one->count; i++)
        same = one->vouchers[i] == other->vouchers[i];
    return same;
}

/* --- Sending ---------------------------------------------------------------------------------- */

/* Adds the key op's vouchers that the set lacks. Returns their size, or -1 if it cannot take them,
 * in which case it may have taken some. */
static int set_add(struct voucher_set *set, const struct key_op *key_op)
{
    const struct vouching *vouching = vouching_of(key_op);
    int bytes = 0;
    for (uint32_t i = 0; i < vouching->count; i++) {
        uint32_t at = 0;
        while (at < set->count && set->items[at] != vouching->vouchers[i])
            at++;
        if (at == KHO_COUNT_OF(set->items))
            return -1;
        if (at < set->count)
            continue;
        set->items[set->count++] = vouching->vouchers[i];
        bytes += (int)vouching->vouchers[i]->len;
    }
    return bytes;
}

static void set_encode(const struct voucher_set *set, uint8_t *to)
{
    kho_store32(to, set->count);
    to += WIRE_VOUCHER_COUNT;
    for (uint32_t i = 0; i < set->count; i++) {
        memcpy(to, set->items[i]->bytes, set->items[i]->len);
        to += set->items[i]->len;
    }
}

uint32_t vouching_encode(const struct key_op *key_op, uint8_t *to)
{
    struct voucher_set set;
    set.count = 0;
    const int bytes = set_add(&set, key_op);
    KHO_ASSERT(bytes >= 0);
    if (to != NULL)
        set_encode(&set, to);
    return WIRE_VOUCHER_COUNT + (uint32_t)bytes;
}

bool vouching_frame_admit(struct request_frame *frame, const struct key_op *key_op, uint32_t bytes,
                          uint32_t label_bytes, uint32_t capacity)
{
    struct voucher_set *set = frame->vouchers;
    if (set == NULL)
        return request_frame_fits(frame, bytes, label_bytes, capacity);

    const uint32_t count = set->count;
    const int added = set_add(set, key_op);
    if (added < 0 || !request_frame_fits(frame, bytes + (uint32_t)added, label_bytes, capacity)) {
        set->count = count;
        return false;
    }
    frame->voucher_bytes += (uint32_t)added;
    return true;
}

uint32_t vouching_frame_finish(struct request_frame *frame, uint8_t *body, uint32_t len)
{
    memmove(body + frame->voucher_bytes, body, len);
    set_encode(frame->vouchers, body);
    frame->vouchers = NULL;
    return frame->voucher_bytes + len;
}
