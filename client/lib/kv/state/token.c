/* token.c: encodes and checks the token of a write that ended in doubt.
 *
 *   off len field
 *     0   4 magic      "khoT"
 *     4   1 format     3
 *     5   1 flags      1 for a deletion; 2 for KHO_IF_NEWER; 4 for an aged version
 *     6   1 distance   how far the write's version is below the ballot's counter (run.h)
 *     7   1 reserved   0
 *     8   8 counter    the ballot's counter, 1 to KHO_COUNTER_CEILING
 *    16   4 writer
 *    20   4 epoch      in which the ballot was proposed
 *    24  12 key        key_hash() for collection 0, whose seed is the XXH3-64
 *                      of the collection's name
 *    36   4 scope      the cluster and the collection in which it was proposed
 *    40  16 content    content hash of the value; zero for a deletion. With KHO_IF_NEWER, the
 *                      last 12 bytes are replaced by the counter and the writer of the origin
 *    56   8 checksum   XXH3-64 of the preceding 56 bytes
 *
 * The token identifies the collection by name, so it can be checked at submission, without a
 * map. The scope later shows whether the name has passed to another collection. */
#include "client/lib/kv/state/token.h"

#define TOKEN_MAGIC     0x546F686Bu
#define TOKEN_TOMBSTONE 1u
#define TOKEN_ORIGIN    2u
#define TOKEN_AGED      4u

static void token_key(const struct key_op *key_op, uint8_t *to)
{
    const char *name = key_op->call->collection_name;
    uint64_t seed = XXH3_64bits(name, strlen(name));
    struct key_hash hash = key_hash(0, key_op->record.key, key_op->record.key_len, seed);
    kho_store64(to, hash.low);
    kho_store32(to + 8, (uint32_t)hash.high);
}

/* The fields of a token that cannot be derived from the caller's item. */
struct token_fields {
    struct version version;
    uint32_t ballot_epoch, ballot_scope;
    struct key_condition condition;
    uint8_t run_distance;
};

static void token_encode(const struct key_op *key_op, const struct token_fields *fields,
                         uint8_t *to)
{
    memset(to, 0, sizeof(struct kho_token));
    kho_store32(to, TOKEN_MAGIC);
    to[4] = 3;
    to[5] = record_is_tombstone(&key_op->record) ? TOKEN_TOMBSTONE : 0;
    to[5] |= fields->condition.born_ms != 0 ? TOKEN_AGED : 0;
    to[6] = fields->run_distance;

    kho_store64(to + 8, fields->version.counter);
    kho_store32(to + 16, fields->version.writer);
    kho_store32(to + 20, fields->ballot_epoch);
    token_key(key_op, to + 24);
    kho_store32(to + 36, fields->ballot_scope);
    memcpy(to + 40, key_op->record.hash.bytes, 16);

    if (fields->condition.kind == KHO_IF_NEWER) {
        to[5] |= TOKEN_ORIGIN;
        kho_store64(to + 44, fields->condition.version.counter);
        kho_store32(to + 52, fields->condition.version.writer);
    }

    kho_store64(to + 56, XXH3_64bits(to, 56));
}

void token_make(const struct key_op *key_op, struct kho_token *ret)
{
    struct token_fields fields = {key_op->record.version, key_op->ballot_epoch,
                                  key_op->ballot_scope, key_op_condition(key_op),
                                  key_op->run_distance};
    token_encode(key_op, &fields, ret->bytes);
}

int token_check(const struct kho_token *token, struct key_op *key_op)
{
    const uint8_t *from = token->bytes;
    struct token_fields fields = {
        .version = {kho_load64(from + 8), kho_load32(from + 16)},
        .ballot_epoch = kho_load32(from + 20),
        .ballot_scope = kho_load32(from + 36),
        .run_distance = from[6],
    };
    if ((from[5] & TOKEN_ORIGIN) != 0)
        fields.condition = (struct key_condition){
            .kind = KHO_IF_NEWER, .version = {kho_load64(from + 44), kho_load32(from + 52)}};
    else if ((from[5] & TOKEN_AGED) != 0) /* any birth will do, because the ballot has the age */
        fields.condition.born_ms = 1;

    /* Encoding the fields again checks the magic, the checksum, the key and the value at once. */
    struct kho_token expected;
    token_encode(key_op, &fields, expected.bytes);
    if (fields.version.counter <= fields.run_distance ||
        fields.version.counter > KHO_COUNTER_CEILING ||
        memcmp(expected.bytes, from, sizeof expected.bytes) != 0)
        return KHO_ETOKEN;

    /* The key op takes over the earlier proposal, whose verdict it will read (doubt.c). */
    key_op->record.version = fields.version;
    key_op->ballot_epoch = fields.ballot_epoch;
    key_op->ballot_scope = fields.ballot_scope;
    key_op->run_distance = fields.run_distance;
    key_op->call->conditions[key_op->index] = fields.condition;
    return 0;
}
