/* fuzz_wire.c: decodes any frame, both as a request and as a response. Whatever decodes must encode
 * to the same bytes again. The checksum is recomputed first, because a fuzzer cannot guess it and
 * the code after that check is under test. */
#include "tests/fuzz/lib/fuzz.h"

#include <internal/proto/key_range.h>
#include <internal/proto/map.h>
#include <internal/proto/value_codec.h>
#include <internal/proto/wire_codec.h>
#include <internal/proto/wire_metrics.h>

static volatile uint64_t g_sink;
static uint8_t g_chunk[KHO_CHUNK_MAX];
static uint8_t g_again[KHO_FRAME_MAX];

static void same(const uint8_t *from, size_t len)
{
    KHO_ASSERT(memcmp(from, g_again, len) == 0);
}

/* Checks that verifying a value at once and in parts of `step` bytes gives the same result. */
static void check_value(const struct record *record, uint32_t step)
{
    struct value_check check;
    bool matches = value_matches(record, g_chunk);
    if (record_is_tombstone(record))
        return;
    value_check_begin(&check);
    for (uint32_t have = 0; have < record->stored_len;) {
        have = (uint32_t)kho_min((uint64_t)have + step, record->stored_len);
        value_check_update(&check, record, have, g_chunk);
    }
    KHO_ASSERT(value_check_end(&check, record) == matches);
    static uint8_t raw[1 << 16];
    if (matches && record->raw_len <= sizeof raw)
        KHO_ASSERT(value_unpack(record, raw) == 0);
}

static int check_record(const uint8_t *from, size_t len)
{
    struct record record;
    int n = record_decode(from, len, &record);
    if (n < 0) {
        n = record_decode_header(from, len, &record);
        if (n > 0 && record_encode_header(&record, g_again) == (size_t)n)
            same(from, (size_t)n);
        return KHO_EMALFORMED;
    }
    KHO_ASSERT(record_encode(&record, g_again) == (size_t)n);
    same(from, (size_t)n);
    check_value(&record, 1 + (uint32_t)record.version.counter % 100);
    struct key_hash hash = key_hash(record.collection, record.key, record.key_len, 1);
    uint32_t partition =
        key_partition(record.collection, record.key, record.key_len, 1, '/', 16, hash);
    KHO_ASSERT(partition < 16);
    return n;
}

static int write_entry(const struct wire_header *header, const uint8_t *from, size_t len)
{
    size_t before = (header->flags & KHO_FRAME_COPY) != 0 ? WIRE_PURGE_GENERATION : 0;
    if (len < before)
        return KHO_EMALFORMED;
    int n = check_record(from + before, len - before);
    return n < 0 ? n : n + (int)before;
}
static int blocks_entry(const uint8_t *from, size_t len)
{
    static uint8_t raw[KHO_BLOCK_RAW_MAX];
    struct wire_block_header block;
    int n = wire_block_header_decode(from, len, &block);
    if (n < 0)
        return n;
    wire_block_header_encode(&block, g_again);
    same(from, WIRE_BLOCK_HEADER);
    int got = LZ4_decompress_safe((const char *)from + WIRE_BLOCK_HEADER, (char *)raw,
                                  (int)block.stored_len, (int)block.raw_len);
    for (int at = 0; at < got;) {
        int used = check_record(raw + at, (size_t)(got - at));
        if (used < 0)
            return KHO_EMALFORMED;
        at += used;
    }
    return n;
}
static int read_entry(const uint8_t *from, size_t len)
{
    struct wire_read_request request;
    int n = wire_read_request_decode(from, len, &request);
    if (n < 0)
        return n;
    wire_read_request_encode(&request, g_again);
    same(from, (size_t)n);
    return n;
}

/* Decodes an entry of a request that repair sends. */
static int repair_request(const struct wire_header *header, const uint8_t *from, size_t len)
{
    switch (header->type) {
    case WIRE_DISCARD: {
        struct wire_discard_request request;
        if (len < WIRE_DISCARD_REQUEST || !wire_discard_request_decode(from, &request))
            return KHO_EMALFORMED;
        wire_discard_request_encode(&request, g_again);
        same(from, WIRE_DISCARD_REQUEST);
        return WIRE_DISCARD_REQUEST;
    }
    case WIRE_TOMBSTONES: {
        struct wire_tombstones_request request;
        if (len < WIRE_TOMBSTONES_REQUEST)
            return KHO_EMALFORMED;
        wire_tombstones_request_decode(from, &request);
        wire_tombstones_request_encode(&request, g_again);
        same(from, WIRE_TOMBSTONES_REQUEST);
        return WIRE_TOMBSTONES_REQUEST;
    }
    case WIRE_PURGE: {
        struct wire_purge_request request;
        if (len < WIRE_PURGE_REQUEST || !wire_purge_request_decode(from, &request))
            return KHO_EMALFORMED;
        wire_purge_request_encode(&request, g_again);
        same(from, WIRE_PURGE_REQUEST);
        return WIRE_PURGE_REQUEST;
    }
    case WIRE_STREAM: {
        struct wire_stream_request request;
        if (len < WIRE_STREAM_REQUEST)
            return KHO_EMALFORMED;
        wire_stream_request_decode(from, &request);
        wire_stream_request_encode(&request, g_again);
        same(from, WIRE_STREAM_REQUEST);
        return (int)len; /* the rest of the body has one byte per partition */
    }
    default:
        return KHO_EMALFORMED;
    }
}

/* Decodes one entry of a request. Returns its length or an error. */
static int request_entry(const struct wire_header *header, const uint8_t *from, size_t len)
{
    switch (header->type) {
    case WIRE_WRITE:
    case WIRE_WRITE_LARGE:
        return write_entry(header, from, len);
    case WIRE_WRITE_BLOCKS:
        return blocks_entry(from, len);
    case WIRE_READ:
        return read_entry(from, len);
    case WIRE_PREPARE: {
        struct wire_prepare_request request;
        if (len < WIRE_PREPARE_REQUEST || wire_prepare_request_decode(from, &request) != 0)
            return KHO_EMALFORMED;
        wire_prepare_request_encode(&request, g_again);
        same(from, WIRE_PREPARE_REQUEST);
        return WIRE_PREPARE_REQUEST;
    }
    case WIRE_PROBE: {
        struct wire_probe_request request;
        if (len < WIRE_PROBE_REQUEST)
            return KHO_EMALFORMED;
        wire_probe_request_decode(from, &request);
        wire_probe_request_encode(&request, g_again);
        same(from, WIRE_PROBE_REQUEST);
        return WIRE_PROBE_REQUEST;
    }
    case WIRE_LIST: {
        struct wire_list_request request;
        if (len < WIRE_LIST_REQUEST)
            return KHO_EMALFORMED;
        wire_list_request_decode(from, &request);
        wire_list_request_encode(&request, g_again);
        same(from, 14);

        struct key_range range;
        if (!key_range_decode(from, from + WIRE_LIST_REQUEST, len - WIRE_LIST_REQUEST, &range))
            return WIRE_LIST_REQUEST;
        key_range_encode(&range, g_again, g_again + WIRE_LIST_REQUEST);
        KHO_ASSERT(memcmp(from + WIRE_LIST_REQUEST, g_again + WIRE_LIST_REQUEST,
                          key_range_size(&range)) == 0);
        return WIRE_LIST_REQUEST + (int)key_range_size(&range);
    }
    case WIRE_CHANGES: {
        struct wire_changes_request request;
        if (len < WIRE_CHANGES_REQUEST || !wire_changes_request_decode(from, &request))
            return KHO_EMALFORMED;
        wire_changes_request_encode(&request, g_again);
        same(from, WIRE_CHANGES_REQUEST);
        return WIRE_CHANGES_REQUEST;
    }
    case WIRE_LEASE: {
        struct wire_lease_request request;
        if (len < WIRE_LEASE_REQUEST || !wire_lease_request_decode(from, &request))
            return KHO_EMALFORMED;
        wire_lease_request_encode(&request, g_again);
        same(from, WIRE_LEASE_REQUEST);
        return WIRE_LEASE_REQUEST;
    }
    case WIRE_MAP_PUSH: {
        struct map map;
        if (len < WIRE_MAP_PUSH_HEADER)
            return KHO_EMALFORMED;
        g_sink +=
            (uint64_t)map_decode(from + WIRE_MAP_PUSH_HEADER, len - WIRE_MAP_PUSH_HEADER, &map);
        return (int)len;
    }
    default:
        return repair_request(header, from, len);
    }
}

/* An accepted entry has a name that is safe to print, and survives a round trip. */
static int principal_entry(const uint8_t *from, size_t len)
{
    struct wire_principal entry;
    if (len < WIRE_PRINCIPAL_ENTRY || !wire_principal_decode(from, &entry))
        return KHO_EMALFORMED;
    KHO_ASSERT(entry.role < KHO_ROLES);
    for (const char *c = entry.name; *c != '\0'; c++)
        KHO_ASSERT(*c > ' ' && *c <= '~' && *c != '"');
    wire_principal_encode(&entry, g_again);
    KHO_ASSERT(memcmp(from + 36, g_again + 36, WIRE_PRINCIPAL_ENTRY - 36) == 0);
    return WIRE_PRINCIPAL_ENTRY;
}

/* Decodes an entry of a response that repair receives. */
static int repair_response(const struct wire_header *header, const uint8_t *from, size_t len)
{
    switch (header->type) {
    case WIRE_DIGEST: {
        struct wire_digest_entry entry;
        if (len < WIRE_DIGEST_ENTRY)
            return KHO_EMALFORMED;
        wire_digest_entry_decode(from, &entry);
        wire_digest_entry_encode(&entry, g_again);
        same(from, WIRE_DIGEST_ENTRY);
        return WIRE_DIGEST_ENTRY;
    }
    case WIRE_DAMAGE_MARKERS: {
        struct wire_marker marker;
        if (len < WIRE_MARKER_ENTRY)
            return KHO_EMALFORMED;
        wire_marker_decode(from, &marker);
        wire_marker_encode(&marker, g_again);
        same(from, 36);
        return WIRE_MARKER_ENTRY;
    }
    case WIRE_TOMBSTONES: {
        struct wire_tombstones_response response;
        if (len < WIRE_TOMBSTONES_RESPONSE)
            return KHO_EMALFORMED;
        wire_tombstones_response_decode(from, &response);
        wire_tombstones_response_encode(&response, g_again);
        same(from, WIRE_TOMBSTONES_RESPONSE);
        return WIRE_TOMBSTONES_RESPONSE;
    }
    case WIRE_LEASE: {
        struct wire_lease_response response;
        if (len < WIRE_LEASE_RESPONSE)
            return KHO_EMALFORMED;
        wire_lease_response_decode(from, &response);
        wire_lease_response_encode(&response, g_again);
        KHO_ASSERT(g_again[0] == (from[0] != 0));
        KHO_ASSERT(memcmp(from + 4, g_again + 4, WIRE_LEASE_RESPONSE - 4) == 0);
        return WIRE_LEASE_RESPONSE;
    }
    case WIRE_PRINCIPALS:
        return principal_entry(from, len);
    case WIRE_STREAM:
        return blocks_entry(from, len);
    default:
        return KHO_EMALFORMED;
    }
}

/* Decodes one entry of a response. Returns its length or an error. */
static int response_entry(const struct wire_header *header, const uint8_t *from, size_t len)
{
    switch (header->type) {
    case WIRE_READ: {
        struct wire_read_response response;
        if (len < WIRE_READ_RESPONSE)
            return KHO_EMALFORMED;
        wire_read_response_decode(from, &response);
        size_t capacity = len - WIRE_READ_RESPONSE;
        if (response.record_len > capacity)
            return KHO_EMALFORMED;
        if (response.record_len > 0)
            check_record(from + WIRE_READ_RESPONSE, response.record_len);
        return (int)(WIRE_READ_RESPONSE + response.record_len);
    }
    case WIRE_PREPARE: {
        struct wire_prepare_response response;
        if (len < WIRE_PREPARE_RESPONSE)
            return KHO_EMALFORMED;
        wire_prepare_response_decode(from, &response);
        wire_prepare_response_encode(&response, g_again);
        same(from, 13);
        return WIRE_PREPARE_RESPONSE;
    }
    case WIRE_PROBE: {
        struct wire_probe_response response;
        if (len < WIRE_PROBE_RESPONSE)
            return KHO_EMALFORMED;
        wire_probe_response_decode(from, &response);
        wire_probe_response_encode(&response, g_again);
        same(from, 13);
        return WIRE_PROBE_RESPONSE;
    }
    case WIRE_LIST: {
        struct wire_list_entry entry;
        if (len < WIRE_LIST_ENTRY)
            return KHO_EMALFORMED;
        wire_list_entry_decode(from, &entry);
        wire_list_entry_encode(&entry, g_again);
        same(from, 26);
        if (entry.record_len > len - WIRE_LIST_ENTRY)
            return KHO_EMALFORMED;
        if (entry.record_len > 0)
            check_record(from + WIRE_LIST_ENTRY, entry.record_len);
        return (int)(WIRE_LIST_ENTRY + entry.record_len);
    }
    default:
        return repair_response(header, from, len);
    }
}

/* Decodes the header that precedes the entries of a response. Returns its length or an error. */
static int response_header(const struct wire_header *header, const uint8_t *from, size_t len)
{
    struct wire_list_header list;
    struct wire_stream_header stream;
    switch (header->type) {
    case WIRE_LIST:
        if (len < WIRE_LIST_HEADER)
            return KHO_EMALFORMED;
        wire_list_header_decode(from, &list);
        g_sink += list.next_partition;
        return WIRE_LIST_HEADER;
    case WIRE_STREAM:
        if (len < WIRE_STREAM_HEADER)
            return KHO_EMALFORMED;
        wire_stream_header_decode(from, &stream);
        wire_stream_header_encode(&stream, g_again);
        same(from, WIRE_STREAM_HEADER - 4);
        KHO_ASSERT(stream.done == (kho_load32(from + WIRE_STREAM_HEADER - 4) == 1));
        return WIRE_STREAM_HEADER;
    default:
        return 0;
    }
}

/* Decodes the metrics that follow the statistics of a STATUS response. */
static void status_metrics(const struct wire_header *header, const uint8_t *body, size_t len)
{
    struct wire_metrics metrics;
    size_t at = (size_t)header->count * WIRE_STAT_VALUE;
    if (at > len || !wire_metrics_decode(body + at, len - at, &metrics))
        return;
    for (const char *c = metrics.version; *c != '\0'; c++)
        KHO_ASSERT(*c > ' ' && *c <= '~');
    wire_metrics_encode(&metrics, g_again);
    /* The number of operations and the reserved field need not survive. */
    memcpy(g_again + WIRE_VERSION_MAX, body + at + WIRE_VERSION_MAX, 8);
    same(body + at, WIRE_METRICS);
}

static void entries(const struct wire_header *header, const uint8_t *body, size_t len)
{
    size_t at = 0;
    int n = 1;
    if (header->type == WIRE_STATUS)
        status_metrics(header, body, len);
    for (uint32_t i = 0; i < header->count && n > 0; i++, at += (size_t)n)
        if ((n = request_entry(header, body + at, len - at)) < 0)
            break;
    if ((n = response_header(header, body, len)) < 0)
        return;
    at = (size_t)n;
    for (uint32_t i = 0; i < header->count; i++, at += (size_t)n)
        if ((n = response_entry(header, body + at, len - at)) < 0)
            break;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct wire_header header;
    int length = wire_frame_length(bytes, len);
    if (length <= 0 || (size_t)length > len)
        return 0;
    uint8_t *fixed = fuzz_copy(bytes, (size_t)length);
    if (wire_frame_decode(fixed, &header) == KHO_ECHECKSUM)
        kho_store64(fixed + 8, wire_checksum(fixed, (size_t)length));
    if (wire_frame_decode(fixed, &header) == 0) {
        memcpy(g_again, fixed, (size_t)length);
        wire_frame_seal(g_again, &header, false);
        same(fixed, (size_t)length);
        wire_frame_seal(g_again, &header, true);
        same(fixed, (size_t)length);
        entries(&header, fixed + KHO_FRAME_HEADER,
                header.length - KHO_FRAME_HEADER - wire_labels_len(&header));
        struct wire_labels labels = {0};
        (void)wire_labels_decode(fixed, &header, &labels);
        for (uint32_t i = 0; i < header.count; i++) {
            struct wire_label label = wire_label_of(&labels, i);
            const uint8_t *actor = wire_label_actor(&labels, label);
            KHO_ASSERT(actor == NULL || actor + label.actor_len <= fixed + length);
        }
    }
    free(fixed);
    return 0;
}

/* --- Seeds ------------------------------------------------------------------------------------ */

static const struct record *seed_record(bool packed)
{
    static struct record record;
    record = (struct record){.collection = 1,
                             .key_len = 4,
                             .version = {77, 5},
                             .raw_len = 6,
                             .stored_len = 6,
                             .key = (const uint8_t *)"key1",
                             .value = (const uint8_t *)"value1"};
    record.hash = content_hash("value1", 6);
    if (packed) { /* three chunks */
        static uint8_t raw[2 * KHO_CHUNK_MAX + 1000], to[sizeof raw];
        memset(raw, 'a', sizeof raw);
        record.codec = KHO_CODEC_LZ4;
        record.raw_len = sizeof raw;
        record.stored_len = value_pack(raw, sizeof raw, to);
        record.value = to;
        record.hash = content_hash(raw, sizeof raw);
    }
    return &record;
}

static size_t seed_blocks(uint8_t *to)
{
    uint8_t raw[1024];
    size_t raw_len = 0;
    for (int i = 0; i < 2; i++)
        raw_len += record_encode(seed_record(false), raw + raw_len);
    int stored =
        LZ4_compress_default((const char *)raw, (char *)to + WIRE_BLOCK_HEADER, (int)raw_len, 1024);
    struct wire_block_header block = {
        .raw_len = (uint32_t)raw_len, .stored_len = (uint32_t)stored, .records = 2};
    wire_block_header_encode(&block, to);
    return WIRE_BLOCK_HEADER + (size_t)stored;
}

static size_t seed_read_response(uint8_t *to)
{
    const struct record *record = seed_record(false);
    struct wire_read_response response = {.state = WIRE_PRESENT,
                                          .record_len = (uint32_t)record_size(record)};
    wire_read_response_encode(&response, to);
    return WIRE_READ_RESPONSE + record_encode(record, to + WIRE_READ_RESPONSE);
}

static size_t seed_list_response(uint8_t *to)
{
    const struct record *record = seed_record(false);
    struct wire_list_header header = {.next_partition = 3};
    struct wire_list_entry entry = {.partition = 2,
                                    .version = record->version,
                                    .state = WIRE_PRESENT,
                                    .record_len = (uint32_t)record_size(record)};
    wire_list_header_encode(&header, to);
    wire_list_entry_encode(&entry, to + WIRE_LIST_HEADER);
    return WIRE_LIST_HEADER + WIRE_LIST_ENTRY +
           record_encode(record, to + WIRE_LIST_HEADER + WIRE_LIST_ENTRY);
}

static size_t seed_stream_response(uint8_t *to)
{
    struct wire_stream_header header = {.next = {3, 8192, 77}, .scanned = 65536, .done = true};
    wire_stream_header_encode(&header, to);
    return WIRE_STREAM_HEADER + seed_blocks(to + WIRE_STREAM_HEADER);
}

/* Encodes seed number `n` of the messages that repair and admins use. */
static size_t seed_repair(unsigned n, uint8_t *to)
{
    struct wire_lease_response lease = {.held = true, .left_ms = 5000, .name = "repair-1"};
    struct wire_tombstones_request which = {.collection = 1, .partition = 2, .counter = 77};
    struct wire_tombstones_response tombstones = {3, 11, 12, 70, 77};
    struct wire_purge_request purge = {.partition = 2, .counter = 70};
    struct wire_stream_request stream = {.limit = 1 << 20, .frame = KHO_FRAME_RAW_MAX};
    switch (n) {
    case 0:
        wire_lease_response_encode(&lease, to);
        return WIRE_LEASE_RESPONSE;
    case 1:
        wire_tombstones_request_encode(&which, to);
        return WIRE_TOMBSTONES_REQUEST;
    case 2:
        wire_tombstones_response_encode(&tombstones, to);
        return WIRE_TOMBSTONES_RESPONSE;
    case 3:
        wire_purge_request_encode(&purge, to);
        return WIRE_PURGE_REQUEST;
    case 4: /* the first request of a stream */
    case 5: /* a request that resumes a stream */
        if (n == 5)
            stream.from = (struct wire_stream_position){3, 8192, 77};
        wire_stream_request_encode(&stream, to);
        memset(to + WIRE_STREAM_REQUEST, KHO_STREAM_NOTHING, 16);
        return WIRE_STREAM_REQUEST + 16;
    case 6:
        return seed_stream_response(to);
    default:
        wire_principal_encode(
            &(struct wire_principal){"tax", KHO_ROLE_SERVICE, true, 2, 6, 1, 9, 3, 4}, to);
        return WIRE_PRINCIPAL_ENTRY;
    }
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const uint8_t types[] = {
        WIRE_WRITE,          WIRE_WRITE,        WIRE_WRITE,   WIRE_READ,   WIRE_WRITE_BLOCKS,
        WIRE_READ,           WIRE_LIST,         WIRE_PROBE,   WIRE_LIST,   WIRE_DIGEST,
        WIRE_DAMAGE_MARKERS, WIRE_MARKER_CLEAR, WIRE_DISCARD, WIRE_STATUS, WIRE_MAP_PUSH,
        WIRE_WRITE_LARGE,    WIRE_LEASE,        WIRE_PREPARE, WIRE_WRITE,  WIRE_LEASE,
        WIRE_TOMBSTONES,     WIRE_TOMBSTONES,   WIRE_PURGE,   WIRE_STREAM, WIRE_STREAM,
        WIRE_STREAM,         WIRE_PRINCIPALS};
    enum { REPAIRS = 19 }; /* index of the first message of repair */
    if (n >= KHO_COUNT_OF(types) || max < 8192)
        return 0;
    struct wire_header header = {.type = types[n], .request = 9, .epoch = 2, .count = 1};
    uint8_t *body = to + KHO_FRAME_HEADER;
    size_t len = 96;
    memset(to, 0, 4096);
    switch (n) {
    case 0:
    case 1:
        header.flags = n == 0 ? 0 : KHO_FRAME_COPY;
        header.count = 2;
        len = 0;
        for (int i = 0; i < 2; i++) {
            len += n == 1 ? WIRE_PURGE_GENERATION : 0;
            len += record_encode(seed_record(false), body + len);
        }
        break;
    case 2:
        len = record_encode(seed_record(true), body);
        break;
    case 3: {
        struct wire_read_request request = {
            .collection = 1, .key_len = 4, .key = (const uint8_t *)"key1"};
        wire_read_request_encode(&request, body);
        len = WIRE_READ_REQUEST + 4;
        break;
    }
    case 4:
        header.count = 2;
        len = seed_blocks(body);
        break;
    case 5:
        len = seed_read_response(body);
        break;
    case 6:
        len = seed_list_response(body);
        break;
    case 13:
        wire_metrics_encode(&(struct wire_metrics){.version = "1.2.3"}, body + WIRE_STAT_VALUE);
        len = WIRE_STAT_VALUE + WIRE_METRICS;
        break;
    case 15:
        len = record_encode_header(seed_record(true), body);
        break;
    case 18: {
        static const uint8_t lineage[KHO_LINEAGE_SIZE] = {70};
        struct record record = *seed_record(false);
        record.lineage = lineage;
        record.expires_s = 1800000000;
        len = record_encode(&record, body);
        break;
    }
    default:
        if (n >= REPAIRS)
            len = seed_repair(n - REPAIRS, body);
        break;
    }
    header.length = (uint32_t)(KHO_FRAME_HEADER + len);
    wire_frame_seal(to, &header, false);
    return header.length;
}
