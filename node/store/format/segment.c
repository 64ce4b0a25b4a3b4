/* segment.c: encodes and verifies the headers of segments and commits, and verifies whole commits.
 * segment.h describes the formats.
 *
 * commit_check() follows the blocks of a commit and reports whether it is intact, torn or corrupt.
 * The caller knows whether the commit was ever durable, and decides what to do
 * (recovery/replay.c). */
#include "node/store/format/segment.h"

#include <assert.h>
#include <internal/base/mutation.h>

enum {
    AT_SEGMENT = 56, /* offset of the segment id in a commit header */
    AT_COMMIT_CHECKSUM = 176,
    AT_COMMIT_AUTHENTICATOR = 140,
    AT_SEGMENT_CHECKSUM = SEGMENT_HEADER - 16,
    AT_SEGMENT_RESERVED = 72
};
static_assert(AT_COMMIT_CHECKSUM + 16 == COMMIT_HEADER, "the checksum ends the header");
static_assert(COMMIT_HEADER % BLOCK_ALIGN == 0, "the first block follows its commit's header");
static_assert(BLOCK_BODY_MAX + BLOCK_HEADER + COMMIT_HEADER + (2 << 20) < COMMIT_BYTES_MAX,
              "a commit holds its target and one more record");

static bool alignment_valid(uint32_t alignment)
{
    return alignment >= SECTOR && alignment <= 65536 && (alignment & (alignment - 1)) == 0;
}

void segment_header_encode(const struct segment_header *header, const struct identity *identity,
                           uint8_t *to)
{
    KHO_ASSERT(alignment_valid(header->alignment));
    memset(to, 0, SEGMENT_HEADER);
    unit_header_begin(to, SEGMENT_MAGIC, header->segment, identity);
    kho_store32(to + 52, header->alignment);
    kho_store64(to + 56, header->size);
    kho_store64(to + 64, header->created_ms);
    struct kho_id checksum = content_hash(to, AT_SEGMENT_CHECKSUM);
    memcpy(to + AT_SEGMENT_CHECKSUM, checksum.bytes, 16);
}

int segment_header_decode(const uint8_t *from, const struct identity *identity,
                          struct segment_header *ret_header)
{
    int error = unit_header_check(from, SEGMENT_MAGIC, AT_SEGMENT_CHECKSUM, identity);
    if (error != 0)
        return error;

    struct segment_header h = {
        .segment = kho_load64(from + 8),
        .alignment = kho_load32(from + 52),
        .size = kho_load64(from + 56),
        .created_ms = kho_load64(from + 64),
    };

    if (!alignment_valid(h.alignment) || h.size % SEGMENT_UNIT != 0 || h.size == 0 ||
        h.size > SEGMENT_BYTES_MAX ||
        !all_zero(from + AT_SEGMENT_RESERVED, AT_SEGMENT_CHECKSUM - AT_SEGMENT_RESERVED))
        return KHO_EMALFORMED;
    *ret_header = h;
    return 0;
}

static struct encrypted_unit commit_unit(const uint8_t *header, uint64_t offset)
{
    return (struct encrypted_unit){.offset = offset, .header = {header, AT_COMMIT_AUTHENTICATOR}};
}

void commit_header_encode(const struct commit_header *header, const struct identity *identity,
                          uint8_t *to, struct kho_id *ret_checksum)
{
    KHO_ASSERT(header->length >= COMMIT_HEADER && header->length % SECTOR == 0);
    memset(to, 0, COMMIT_HEADER);
    unit_header_begin(to, COMMIT_MAGIC, header->sequence, identity);
    kho_store32(to + 52, header->blocks);
    kho_store64(to + AT_SEGMENT, header->segment);
    kho_store64(to + 64, header->offset);
    kho_store64(to + 72, header->durable);
    kho_store64(to + 80, header->epoch);
    kho_store32(to + 88, header->length);
    kho_store32(to + 92, header->zero_sectors);
    memcpy(to + 96, header->predecessor.bytes, 16);
    memcpy(to + 112, header->headers_hash.bytes, 16);
    kho_store64(to + 128, header->written_ms);
    kho_store32(to + 136, header->records);

    /* The authenticator keeps a client's value from imitating a header (R3). */
    if (identity_encrypts(identity)) {
        const struct encrypted_unit unit = commit_unit(to, header->offset);
        unit_encrypt(&identity->encryption, &unit, to + AT_COMMIT_AUTHENTICATOR);
    }

    struct kho_id checksum = content_hash(to, AT_COMMIT_CHECKSUM);
    memcpy(to + AT_COMMIT_CHECKSUM, checksum.bytes, 16);
    *ret_checksum = checksum;
}

int commit_header_decode(const uint8_t *from, const struct identity *identity,
                         struct commit_header *ret_header, struct kho_id *ret_checksum)
{
    int error = unit_header_check(from, COMMIT_MAGIC, AT_COMMIT_CHECKSUM, identity);
    if (error != 0)
        return error;

    struct commit_header h = {
        .sequence = kho_load64(from + 8),
        .blocks = kho_load32(from + 52),
        .segment = kho_load64(from + AT_SEGMENT),
        .offset = kho_load64(from + 64),
        .durable = kho_load64(from + 72),
        .epoch = kho_load64(from + 80),
        .length = kho_load32(from + 88),
        .zero_sectors = kho_load32(from + 92),
        .written_ms = kho_load64(from + 128),
        .records = kho_load32(from + 136),
    };
    memcpy(h.predecessor.bytes, from + 96, 16);
    memcpy(h.headers_hash.bytes, from + 112, 16);

    size_t reserved = AT_COMMIT_AUTHENTICATOR + (identity_encrypts(identity) ? AUTHENTICATOR : 0);
    bool numbers_valid = h.sequence != 0 && h.sequence <= MONOTONIC_MAX &&
                         h.epoch <= MONOTONIC_MAX && h.durable < h.sequence;
    bool extent_valid = h.length >= SECTOR && h.length % SECTOR == 0 &&
                        h.length <= COMMIT_BYTES_MAX && h.offset % SECTOR == 0;
    bool counts_valid = h.blocks <= h.length / BLOCK_HEADER && h.records >= h.blocks &&
                        h.zero_sectors <= h.length / SECTOR;
    if (!numbers_valid || !extent_valid || !counts_valid ||
        !all_zero(from + reserved, AT_COMMIT_CHECKSUM - reserved))
        return KHO_EMALFORMED;

    /* The unit has no body, so this only verifies the authenticator. Anybody could have computed
     * the checksum. */
    const struct encrypted_unit unit = commit_unit(from, h.offset);
    if (identity_encrypts(identity) && !KHO_MUTATION(commit_unauthenticated) &&
        !unit_decrypt(&identity->encryption, &unit, from + AT_COMMIT_AUTHENTICATOR))
        return KHO_ECHECKSUM;

    *ret_header = h;
    memcpy(ret_checksum->bytes, from + AT_COMMIT_CHECKSUM, 16);
    return 0;
}

bool all_zero(const uint8_t *bytes, size_t len)
{
    size_t i = 0;
    for (; i + 32 <= len; i += 32) {
        uint64_t any = kho_load64(bytes + i) | kho_load64(bytes + i + 8) |
                       kho_load64(bytes + i + 16) | kho_load64(bytes + i + 24);
        if (any != 0)
            return false;
    }
    for (; i < len; i++)
        if (bytes[i] != 0)
            return false;
    return true;
}

uint32_t zero_sectors(const uint8_t *bytes, size_t len)
{
    uint32_t count = 0;
    KHO_ASSERT(len % SECTOR == 0);
    for (size_t i = 0; i < len; i += SECTOR)
        count += all_zero(bytes + i, SECTOR);
    return count;
}

int commit_next_block(const uint8_t *commit, const struct commit_header *header,
                      const struct identity *identity, uint32_t *offset,
                      struct block_header *ret_block)
{
    struct block_header block;
    if (*offset + BLOCK_HEADER > header->length)
        return KHO_EMALFORMED;
    int error = block_header_decode(commit + *offset, identity, &block);
    if (error < 0)
        return error;

    /* A valid header that names another place belongs to a misdirected or stale block. */
    if (block.segment != header->segment || block.sequence != header->sequence ||
        block.offset != header->offset + *offset)
        return KHO_EMALFORMED;

    uint64_t end = *offset + block_span(block.stored_len);
    if (end > kho_round_up(header->length, BLOCK_ALIGN))
        return KHO_EMALFORMED;
    *ret_block = block;
    *offset = (uint32_t)end;
    return 1;
}

/* Returns true if any sector that overlaps [from, to) of the commit is all zero. */
static bool zero_sector_within(const uint8_t *commit, uint32_t from, uint32_t to)
{
    for (uint32_t at = from / SECTOR * SECTOR; at < to; at += SECTOR)
        if (all_zero(commit + at, SECTOR))
            return true;
    return false;
}

void commit_hash_block_header(struct kho_id *headers_hash, const uint8_t *block_header)
{
    uint8_t bytes[16 + BLOCK_HEADER];
    memcpy(bytes, headers_hash->bytes, 16);
    memcpy(bytes + 16, block_header, BLOCK_HEADER);
    *headers_hash = content_hash(bytes, sizeof bytes);
}

/* Verifies the blocks in order, and records the damage in `check`. Returns false if a block header
 * is invalid, or if the headers do not match the commit's hash of them. */
static bool check_blocks(const uint8_t *commit, const struct commit_header *header,
                         const struct identity *identity, struct commit_check *check)
{
    struct kho_id headers_hash = {{0}};
    uint32_t offset = COMMIT_HEADER;
    for (uint32_t i = 0; i < header->blocks; i++) {
        struct block_header block;
        uint32_t at = offset;
        check->checked_end = at;
        if (commit_next_block(commit, header, identity, &offset, &block) != 1) {
            /* A torn write can explain an invalid header only if one of its sectors is still
             * zero. */
            uint32_t end = at + BLOCK_HEADER < header->length ? at + BLOCK_HEADER : header->length;
            check->torn = check->torn && zero_sector_within(commit, at, end);
            return false;
        }

        uint32_t body_end = at + BLOCK_HEADER + block.stored_len;
        uint32_t end = offset < header->length ? offset : header->length;
        commit_hash_block_header(&headers_hash, commit + at);
        check->padding_valid = check->padding_valid && all_zero(commit + body_end, end - body_end);

        /* A torn write can explain a bad block only if one of its sectors is still zero. */
        if (!block_body_matches(&block, commit + at + BLOCK_HEADER)) {
            check->bad_blocks++;
            check->torn = check->torn && zero_sector_within(commit, at, body_end);
        }
    }

    /* If all headers are valid but are not this commit's, unwritten sectors cannot be the cause. */
    check->checked_end = offset < header->length ? offset : header->length;
    if (!kho_id_equal(&headers_hash, &header->headers_hash)) {
        check->torn = false;
        return false;
    }
    return true;
}

void commit_check(const uint8_t *commit, const struct commit_header *header,
                  const struct identity *identity, struct commit_check *ret_check)
{
    struct commit_check check = {.padding_valid = true, .torn = true};
    check.headers_valid = check_blocks(commit, header, identity, &check);
    if (check.headers_valid &&
        !all_zero(commit + check.checked_end, header->length - check.checked_end))
        check.padding_valid = false;
    check.intact = check.headers_valid && check.bad_blocks == 0 && check.padding_valid;

    /* Records may contain zero sectors too, so a torn commit must have more of them than it was
     * written with (R3). */
    check.torn = !check.intact && check.torn && check.padding_valid &&
                 zero_sectors(commit, header->length) > header->zero_sectors;
    *ret_check = check;
}
