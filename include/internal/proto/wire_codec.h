/* wire_codec.h: encodes and decodes the messages of wire.h.
 *
 * Decoders take untrusted bytes. A decoder with a length parameter returns the size of the message,
 * or an error. The others read a fixed size (see the enum in wire.h). The caller must check that
 * this many bytes are available, and must validate the decoded numbers. */
#ifndef KHO_INTERNAL_PROTO_WIRE_CODEC_H
#define KHO_INTERNAL_PROTO_WIRE_CODEC_H

#include <internal/base/hash.h>
#include <internal/proto/logical_clock.h>
#include <internal/proto/wire.h>

/* Returns false if a node reports an epoch or a durable sequence that is impossibly high. A client
 * remembers the highest value of each, so after one such response it would reject all of the node's
 * correct responses. */
static inline bool wire_node_numbers_valid(uint64_t epoch, uint64_t durable)
{
    return epoch <= UINT32_MAX && durable <= WIRE_DURABLE_MAX;
}

/* --- HELLO ------------------------------------------------------------------------------------ */

static inline void wire_hello_client_encode(const struct wire_hello_client *h, uint8_t *to)
{
    memset(to, 0, KHO_HELLO_CLIENT_SIZE);
    kho_store32(to, KHO_HELLO_MAGIC);
    kho_store16(to + 4, h->protocol);
    kho_store16(to + 6, h->feature_level);
    memcpy(to + 8, h->cluster.bytes, 16);
    kho_store32(to + 24, h->shard);
    kho_store32(to + 28, h->release << 8 | (uint8_t)h->flags);
    kho_store64(to + 32, h->epoch);
    kho_store64(to + 40, h->purpose);
    kho_store32(to + 48, h->known_epoch);
    kho_store32(to + 52, h->known_boot);
    kho_store64(to + 56, XXH3_64bits(to, 56));
}
/* Decodes a client's HELLO. Returns 0, KHO_EMALFORMED (wrong magic or checksum) or KHO_EVERSION
 * (another protocol). */
static inline int wire_hello_client_decode(const uint8_t *from, struct wire_hello_client *ret)
{
    if (kho_load32(from) != KHO_HELLO_MAGIC || kho_load64(from + 56) != XXH3_64bits(from, 56))
        return KHO_EMALFORMED;

    struct wire_hello_client h = {
        .protocol = kho_load16(from + 4),
        .feature_level = kho_load16(from + 6),
        .shard = kho_load32(from + 24),
        .flags = from[28],
        .release = kho_load32(from + 28) >> 8,
        .epoch = kho_load64(from + 32),
        .purpose = kho_load64(from + 40),
        .known_epoch = kho_load32(from + 48),
        .known_boot = kho_load32(from + 52),
    };
    memcpy(h.cluster.bytes, from + 8, 16);

    if (h.protocol != KHO_PROTOCOL)
        return KHO_EVERSION;
    *ret = h;
    return 0;
}
static inline void wire_hello_node_encode(const struct wire_hello_node *h, uint8_t *to)
{
    memset(to, 0, KHO_HELLO_NODE_SIZE);
    kho_store32(to, KHO_HELLO_MAGIC);
    kho_store16(to + 4, h->protocol);
    kho_store16(to + 6, h->flags);
    kho_store32(to + 8, (uint32_t)h->status);
    kho_store32(to + 12, h->shard_count);
    memcpy(to + 16, h->cluster.bytes, 16);
    memcpy(to + 32, h->incarnation.bytes, 16);
    memcpy(to + 48, h->boot.bytes, 16);
    kho_store64(to + 64, h->epoch);
    kho_store64(to + 72, h->map_hash);
    kho_store64(to + 80, h->durable);
    kho_store64(to + 88, h->wall_ms);
    kho_store64(to + 96, h->machine);
    kho_store16(to + 102, h->series);
    memcpy(to + 104, h->key_id.bytes, 16);
    kho_store64(to + 120, XXH3_64bits(to, 120));
}
static inline int wire_hello_node_decode(const uint8_t *from, struct wire_hello_node *ret)
{
    if (kho_load32(from) != KHO_HELLO_MAGIC || kho_load64(from + 120) != XXH3_64bits(from, 120))
        return KHO_EMALFORMED;

    struct wire_hello_node h = {
        .protocol = kho_load16(from + 4),
        .flags = kho_load16(from + 6),
        .status = (int32_t)kho_load32(from + 8),
        .shard_count = kho_load32(from + 12),
        .epoch = kho_load64(from + 64),
        .map_hash = kho_load64(from + 72),
        .durable = kho_load64(from + 80),
        .wall_ms = kho_load64(from + 88),
        .machine = kho_load64(from + 94) >> 16,
        .series = kho_load16(from + 102),
    };
    memcpy(h.cluster.bytes, from + 16, 16);
    memcpy(h.incarnation.bytes, from + 32, 16);
    memcpy(h.boot.bytes, from + 48, 16);
    memcpy(h.key_id.bytes, from + 104, 16);

    /* A node of another protocol can still say why it refuses the connection. */
    if (h.status == 0 && h.protocol != KHO_PROTOCOL)
        return KHO_EVERSION;
    *ret = h;
    return 0;
}

/* --- Frames ----------------------------------------------------------------------------------- */

/* Returns the hash of the header without its checksum field. */
static inline uint64_t wire_checksum_short(const uint8_t *frame)
{
    uint8_t header[KHO_FRAME_HEADER - 8];
    memcpy(header, frame, 8);
    memcpy(header + 8, frame + 16, KHO_FRAME_HEADER - 16);
    return XXH3_64bits(header, sizeof header);
}
static inline uint64_t wire_checksum_split(const uint8_t *frame, const uint8_t *body,
                                           size_t body_len)
{
    return XXH3_64bits_withSeed(body, body_len, wire_checksum_short(frame));
}
static inline uint64_t wire_checksum(const uint8_t *frame, size_t length)
{
    return wire_checksum_split(frame, frame + KHO_FRAME_HEADER, length - KHO_FRAME_HEADER);
}
/* Writes a 64-byte frame header, including the checksum, to `frame`. The body is at `body`, which
 * need not follow the header in memory. The body has header->length - 64 bytes, and is not read for
 * a short checksum. Bytes 40 to 55 hold `wall_ms` and `durable` if `response` is true, else the
 * cluster id. */
static inline void wire_frame_seal_split(uint8_t *frame, const struct wire_header *header,
                                         bool response, const uint8_t *body)
{
    KHO_ASSERT(header->length >= KHO_FRAME_HEADER && header->length <= KHO_FRAME_MAX);
    kho_store32(frame, header->length);
    frame[4] = header->type;
    frame[5] = header->flags;
    kho_store16(frame + 6, header->count);
    kho_store64(frame + 16, header->request);
    kho_store64(frame + 24, header->epoch);
    kho_store64(frame + 32, header->map_hash);

    if (response) {
        kho_store64(frame + 40, header->wall_ms);
        kho_store64(frame + 48, header->durable);
    } else {
        memcpy(frame + 40, header->cluster.bytes, 16);
    }

    kho_store32(frame + 56, (uint32_t)header->status);
    kho_store16(frame + 60, header->labels);
    kho_store16(frame + 62, header->actors_len);

    uint32_t body_len = header->length - KHO_FRAME_HEADER;
    kho_store64(frame + 8, header->short_checksum ? wire_checksum_short(frame)
                                                  : wire_checksum_split(frame, body, body_len));
}
/* Writes the header of a frame whose body is already in place after it. */
static inline void wire_frame_seal(uint8_t *frame, const struct wire_header *header, bool response)
{
    wire_frame_seal_split(frame, header, response, frame + KHO_FRAME_HEADER);
}
/* Returns the length of the frame that starts at `bytes`, or 0 if fewer than 4 bytes are available.
 * Returns KHO_EMALFORMED if the length is invalid; the connection is then unusable. */
static inline int wire_frame_length(const uint8_t *bytes, size_t len)
{
    if (len < 4)
        return 0;
    uint32_t length = kho_load32(bytes);
    if (length < KHO_FRAME_HEADER || length > KHO_FRAME_MAX)
        return KHO_EMALFORMED;
    return (int)length;
}
/* Returns the size of a frame's labels, including their actors. */
static inline uint32_t wire_labels_len(const struct wire_header *header)
{
    return (uint32_t)header->labels * WIRE_LABEL + header->actors_len;
}
/* Checks a complete frame of wire_frame_length() bytes and decodes its header. The body starts at
 * frame + 64. Returns 0, KHO_ECHECKSUM, or KHO_EMALFORMED (an unknown type, too many entries, a
 * positive status, or labels of an impossible number or size). */
static inline int wire_frame_decode(const uint8_t *frame, struct wire_header *ret)
{
    struct wire_header h = {
        .length = kho_load32(frame),
        .type = frame[4],
        .flags = frame[5],
        .count = kho_load16(frame + 6),
        .request = kho_load64(frame + 16),
        .epoch = kho_load64(frame + 24),
        .map_hash = kho_load64(frame + 32),
        .wall_ms = kho_load64(frame + 40),
        .durable = kho_load64(frame + 48),
        .status = (int32_t)kho_load32(frame + 56),
        .labels = kho_load16(frame + 60),
        .actors_len = kho_load16(frame + 62),
    };
    memcpy(h.cluster.bytes, frame + 40, 16);

    KHO_ASSERT(h.length >= KHO_FRAME_HEADER && h.length <= KHO_FRAME_MAX);

    /* Corruption is as unlikely to produce the right short checksum as the right long one, so the
     * receiver need not know which kind to expect. */
    uint64_t checksum = kho_load64(frame + 8);
    h.short_checksum = checksum == wire_checksum_short(frame);
    if (!h.short_checksum && checksum != wire_checksum(frame, h.length))
        return KHO_ECHECKSUM;
    if (h.type < WIRE_PROBE || h.type >= WIRE_TYPE_END || h.count > KHO_FRAME_ENTRIES_MAX ||
        h.status > 0 || (h.labels > 1 && h.labels != h.count) ||
        (h.labels == 0 && h.actors_len > 0) || wire_labels_len(&h) > h.length - KHO_FRAME_HEADER)
        return KHO_EMALFORMED;

    *ret = h;
    return 0;
}

/* --- Labels ----------------------------------------------------------------------------------- */

static inline void wire_label_encode(struct wire_label label, uint8_t *to)
{
    kho_store32(to, label.call);
    kho_store16(to + 4, label.actor_offset);
    kho_store16(to + 6, label.actor_len);
}
/* Returns the label for the request's entry `index`, which is zero if the request has none. */
static inline struct wire_label wire_label_of(const struct wire_labels *labels, uint32_t index)
{
    if (labels->count == 0)
        return (struct wire_label){0};
    const uint8_t *from = labels->bytes + (index < labels->count ? (size_t)index * WIRE_LABEL : 0);
    return (struct wire_label){kho_load32(from), kho_load16(from + 4), from[6]};
}
/* Returns the actor of a label, or NULL if it has none. */
static inline const uint8_t *wire_label_actor(const struct wire_labels *labels,
                                              struct wire_label label)
{
    size_t offset = (size_t)labels->count * WIRE_LABEL + label.actor_offset;
    return label.actor_len > 0 ? labels->bytes + offset : NULL;
}
/* Finds the labels of a decoded frame. Returns 0, or KHO_EMALFORMED if one of them is invalid. */
static inline int wire_labels_decode(const uint8_t *frame, const struct wire_header *header,
                                     struct wire_labels *ret)
{
    _Static_assert(KHO_ACTOR_MAX == UINT8_MAX, "every actor_len is within the limit");
    uint32_t len = wire_labels_len(header);
    const struct wire_labels labels = {frame + header->length - len, header->labels, len};
    for (uint32_t i = 0; i < labels.count; i++) {
        struct wire_label label = wire_label_of(&labels, i);
        if (labels.bytes[(size_t)i * WIRE_LABEL + 7] != 0 ||
            label.actor_offset + label.actor_len > header->actors_len)
            return KHO_EMALFORMED;
    }
    *ret = labels;
    return 0;
}

/* --- Entries, with the sizes that the enum in wire.h gives ------------------------------------ */

static inline void wire_probe_request_encode(const struct wire_probe_request *e, uint8_t *to)
{
    kho_store32(to, e->collection);
    kho_store32(to + 4, e->partition);
    kho_store64(to + 8, e->hash.low);
    kho_store64(to + 16, e->hash.high);
}
static inline void wire_probe_request_decode(const uint8_t *from, struct wire_probe_request *ret)
{
    ret->collection = kho_load32(from);
    ret->partition = kho_load32(from + 4);
    ret->hash.low = kho_load64(from + 8);
    ret->hash.high = kho_load64(from + 16);
}
static inline void wire_probe_response_encode(const struct wire_probe_response *e, uint8_t *to)
{
    kho_store64(to, e->version.counter);
    kho_store32(to + 8, e->version.writer);
    kho_store32(to + 12, e->state);
    kho_store64(to + 16, e->watermark);
    kho_store64(to + 24, e->purge_generation);
}
static inline void wire_probe_response_decode(const uint8_t *from, struct wire_probe_response *ret)
{
    ret->version.counter = kho_load64(from);
    ret->version.writer = kho_load32(from + 8);
    ret->state = from[12];
    ret->watermark = kho_load64(from + 16);
    ret->purge_generation = kho_load64(from + 24);
}
static inline void wire_prepare_request_encode(const struct wire_prepare_request *e, uint8_t *to)
{
    wire_probe_request_encode(&e->key, to);
    kho_store64(to + 24, e->ballot.counter);
    kho_store32(to + 32, e->ballot.writer);
    kho_store32(to + 36, (uint32_t)e->release | (uint32_t)e->insist << 8);
    kho_store64(to + 40, e->bound);
}
/* Decodes an entry. Returns 0, or KHO_EMALFORMED if a flag exceeds 1 or a reserved byte is set. */
static inline int wire_prepare_request_decode(const uint8_t *from, struct wire_prepare_request *ret)
{
    if (from[36] > 1 || from[37] > 1 || kho_load16(from + 38) != 0)
        return KHO_EMALFORMED;
    wire_probe_request_decode(from, &ret->key);
    ret->ballot = (struct version){kho_load64(from + 24), kho_load32(from + 32)};
    ret->release = from[36] != 0;
    ret->insist = from[37] != 0;
    ret->bound = kho_load64(from + 40);
    return 0;
}
static inline void wire_prepare_response_encode(const struct wire_prepare_response *e, uint8_t *to)
{
    wire_probe_response_encode(&e->probe, to);
    kho_store64(to + 32, e->promise);
    kho_store64(to + 40, e->refusal | (uint64_t)e->position << 8 | (uint64_t)e->fullness << 16);
}
static inline void wire_prepare_response_decode(const uint8_t *from,
                                                struct wire_prepare_response *ret)
{
    wire_probe_response_decode(from, &ret->probe);
    ret->promise = kho_load64(from + 32);
    ret->refusal = from[40];
    ret->position = from[41];
    ret->fullness = from[42];
}
static inline void wire_block_header_encode(const struct wire_block_header *e, uint8_t *to)
{
    kho_store32(to, e->raw_len);
    kho_store32(to + 4, e->stored_len);
    kho_store32(to + 8, e->records);
    kho_store32(to + 12, 0);
}
/* Decodes a block's header. Returns the size of header and compressed data, or KHO_EMALFORMED. */
static inline int wire_block_header_decode(const uint8_t *from, size_t len,
                                           struct wire_block_header *ret)
{
    if (len < WIRE_BLOCK_HEADER)
        return KHO_EMALFORMED;
    struct wire_block_header e = {
        .raw_len = kho_load32(from),
        .stored_len = kho_load32(from + 4),
        .records = kho_load32(from + 8),
    };
    if (e.raw_len > KHO_BLOCK_RAW_MAX || e.stored_len < 1 || e.stored_len >= e.raw_len ||
        e.records < 1 || e.records > e.raw_len / (KHO_RECORD_HEADER + 1) ||
        kho_load32(from + 12) != 0 || len - WIRE_BLOCK_HEADER < e.stored_len)
        return KHO_EMALFORMED;
    *ret = e;
    return (int)(WIRE_BLOCK_HEADER + e.stored_len);
}
static inline void wire_read_request_encode(const struct wire_read_request *e, uint8_t *to)
{
    kho_store32(to, e->collection);
    kho_store16(to + 4, e->key_len);
    kho_store16(to + 6, e->mode);
    kho_store32(to + 8, e->partition);
    kho_store32(to + 12, 0);
    kho_store64(to + 16, e->hash.low);
    kho_store64(to + 24, e->hash.high);
    if (e->key_len > 0)
        memcpy(to + WIRE_READ_REQUEST, e->key, e->key_len);
}
/* Decodes an entry of a READ request. Returns its size, including its key, or KHO_EMALFORMED. */
static inline int wire_read_request_decode(const uint8_t *from, size_t len,
                                           struct wire_read_request *ret)
{
    if (len < WIRE_READ_REQUEST)
        return KHO_EMALFORMED;
    struct wire_read_request e = {
        .collection = kho_load32(from),
        .key_len = kho_load16(from + 4),
        .mode = kho_load16(from + 6),
        .partition = kho_load32(from + 8),
        .hash = {.low = kho_load64(from + 16), .high = kho_load64(from + 24)},
        .key = from + WIRE_READ_REQUEST,
    };
    if (e.key_len > KHO_KEY_MAX || e.mode > KHO_READ_SUMMARY || kho_load32(from + 12) != 0 ||
        len - WIRE_READ_REQUEST < e.key_len)
        return KHO_EMALFORMED;
    *ret = e;
    return WIRE_READ_REQUEST + e.key_len;
}
static inline void wire_read_response_encode(const struct wire_read_response *e, uint8_t *to)
{
    kho_store32(to, e->index);
    kho_store32(to + 4, (uint32_t)e->status);
    kho_store64(to + 8, e->watermark);
    kho_store64(to + 16, e->purge_generation);
    kho_store32(to + 24, e->state | e->summary_len << 8);
    kho_store32(to + 28, e->record_len);
}
static inline void wire_read_response_decode(const uint8_t *from, struct wire_read_response *ret)
{
    ret->index = kho_load32(from);
    ret->status = (int32_t)kho_load32(from + 4);
    ret->watermark = kho_load64(from + 8);
    ret->purge_generation = kho_load64(from + 16);
    ret->state = from[24];
    ret->summary_len = kho_load32(from + 24) >> 8;
    ret->record_len = kho_load32(from + 28);
}
static inline void wire_list_request_encode(const struct wire_list_request *e, uint8_t *to)
{
    memset(to, 0, WIRE_LIST_REQUEST);
    kho_store32(to, e->collection);
    kho_store32(to + 4, e->partition_from);
    kho_store32(to + 8, e->partition_to);
    to[12] = e->fingerprint.low;
    to[13] = e->mode;
    to[14] = e->brief;
    kho_store64(to + 16, e->fingerprint.high);
    kho_store32(to + 24, e->limit);
}
static inline void wire_list_request_decode(const uint8_t *from, struct wire_list_request *ret)
{
    ret->collection = kho_load32(from);
    ret->partition_from = kho_load32(from + 4);
    ret->partition_to = kho_load32(from + 8);
    ret->fingerprint.low = from[12];
    ret->mode = from[13];
    ret->brief = from[14] != 0;
    ret->fingerprint.high = kho_load64(from + 16);
    ret->limit = kho_load32(from + 24);
}
static inline void wire_list_header_encode(const struct wire_list_header *e, uint8_t *to)
{
    memset(to, 0, WIRE_LIST_HEADER);
    kho_store32(to, e->next_partition);
    to[4] = e->next_fingerprint.low;
    to[5] = e->done;
    kho_store64(to + 8, e->next_fingerprint.high);
}
static inline void wire_list_header_decode(const uint8_t *from, struct wire_list_header *ret)
{
    ret->next_partition = kho_load32(from);
    ret->next_fingerprint.low = from[4];
    ret->done = from[5] != 0;
    ret->next_fingerprint.high = kho_load64(from + 8);
}
static inline void wire_list_entry_encode(const struct wire_list_entry *e, uint8_t *to)
{
    kho_store32(to, e->partition);
    kho_store32(to + 4, e->version.writer);
    kho_store64(to + 8, e->version.counter);
    kho_store64(to + 16, e->fingerprint.high);
    to[24] = e->fingerprint.low;
    to[25] = e->state;
    kho_store16(to + 26, 0);
    kho_store32(to + 28, e->record_len);
}
static inline void wire_list_entry_decode(const uint8_t *from, struct wire_list_entry *ret)
{
    ret->partition = kho_load32(from);
    ret->version.writer = kho_load32(from + 4);
    ret->version.counter = kho_load64(from + 8);
    ret->fingerprint.high = kho_load64(from + 16);
    ret->fingerprint.low = from[24];
    ret->state = from[25];
    ret->record_len = kho_load32(from + 28);
}
static inline void wire_changes_request_encode(const struct wire_changes_request *e, uint8_t *to)
{
    wire_list_request_encode(&e->range, to);
    kho_store64(to + 32, e->after);
    kho_store64(to + 40, e->fence);
}
/* Decodes a CHANGES request. Returns false if the mode is not 0 or a reserved bit is set. */
static inline bool wire_changes_request_decode(const uint8_t *from,
                                               struct wire_changes_request *ret)
{
    wire_list_request_decode(from, &ret->range);
    ret->after = kho_load64(from + 32);
    ret->fence = kho_load64(from + 40);
    return from[13] == 0 && kho_load16(from + 14) == 0 && kho_load32(from + 28) == 0;
}
static inline void wire_changes_header_encode(const struct wire_changes_header *e, uint8_t *to)
{
    wire_list_header_encode(&e->list, to);
    kho_store64(to + 16, e->fence);
}
static inline void wire_changes_header_decode(const uint8_t *from, struct wire_changes_header *ret)
{
    wire_list_header_decode(from, &ret->list);
    ret->fence = kho_load64(from + 16);
}
static inline void wire_digest_entry_encode(const struct wire_digest_entry *e, uint8_t *to)
{
    kho_store32(to, e->collection);
    kho_store32(to + 4, e->partition);
    kho_store64(to + 8, e->count);
    kho_store64(to + 16, e->bytes);
    kho_store64(to + 24, e->sum_low);
    kho_store64(to + 32, e->sum_high);
    kho_store64(to + 40, e->watermark);
    kho_store64(to + 48, e->purge_generation);
    kho_store64(to + 56, e->marker);
}
static inline void wire_digest_entry_decode(const uint8_t *from, struct wire_digest_entry *ret)
{
    ret->collection = kho_load32(from);
    ret->partition = kho_load32(from + 4);
    ret->count = kho_load64(from + 8);
    ret->bytes = kho_load64(from + 16);
    ret->sum_low = kho_load64(from + 24);
    ret->sum_high = kho_load64(from + 32);
    ret->watermark = kho_load64(from + 40);
    ret->purge_generation = kho_load64(from + 48);
    ret->marker = kho_load64(from + 56);
}
static inline void wire_marker_encode(const struct wire_marker *e, uint8_t *to)
{
    kho_store64(to, e->id);
    kho_store32(to + 8, e->kind);
    kho_store32(to + 12, e->partitions);
    kho_store64(to + 16, e->epoch);
    kho_store64(to + 24, e->opened_ms);
    kho_store32(to + 32, e->first_partition);
    kho_store32(to + 36, 0);
}
static inline void wire_marker_decode(const uint8_t *from, struct wire_marker *ret)
{
    ret->id = kho_load64(from);
    ret->kind = kho_load32(from + 8);
    ret->partitions = kho_load32(from + 12);
    ret->epoch = kho_load64(from + 16);
    ret->opened_ms = kho_load64(from + 24);
    ret->first_partition = kho_load32(from + 32);
}

static inline void wire_discard_request_encode(const struct wire_discard_request *e, uint8_t *to)
{
    kho_store32(to, e->collection);
    kho_store32(to + 4, e->partition);
    kho_store64(to + 8, e->hash.low);
    kho_store64(to + 16, e->hash.high);
    kho_store64(to + 24, e->version.counter);
    kho_store32(to + 32, e->version.writer);
    kho_store32(to + 36, e->accepted);
}
/* Decodes an entry of a DISCARD request. Returns false if a reserved bit is set. */
static inline bool wire_discard_request_decode(const uint8_t *from,
                                               struct wire_discard_request *ret)
{
    ret->collection = kho_load32(from);
    ret->partition = kho_load32(from + 4);
    ret->hash = (struct key_hash){.low = kho_load64(from + 8), .high = kho_load64(from + 16)};
    ret->version =
        (struct version){.counter = kho_load64(from + 24), .writer = kho_load32(from + 32)};
    ret->accepted = kho_load32(from + 36) == 1;
    return kho_load32(from + 36) <= 1;
}

static inline void wire_health_report_encode(const struct wire_health_report *report, uint8_t *to)
{
    kho_store64(to, (uint64_t)report->clock_skew_ms);
    kho_store64(to + 8, report->epoch);
}
static inline void wire_health_report_decode(const uint8_t *from, struct wire_health_report *ret)
{
    ret->clock_skew_ms = (int64_t)kho_load64(from);
    ret->epoch = kho_load64(from + 8);
}

/* Returns the time in ms of the clock `kind` (enum logical_clock_kind) in a CLOCK statement. */
static inline uint64_t wire_clock_time(const uint8_t statement[WIRE_CLOCK_TIMES], int kind)
{
    return kho_load64(statement + 8 * (size_t)kind);
}

/* Sets clock_ahead_ms and clock_behind_ms in `stats`, for a clock that is `skew_ms` ahead of the
 * cluster's time (wire.h), or behind it if `skew_ms` is negative. */
static inline void wire_clock_stats(int64_t skew_ms, uint64_t *stats)
{
    const int64_t limit = KHO_CLOCK_SKEW_MAX_MS;
    stats[STAT_clock_ahead_ms] = skew_ms > limit ? (uint64_t)skew_ms : 0;
    stats[STAT_clock_behind_ms] = skew_ms < -limit ? -(uint64_t)skew_ms : 0;
}

static inline void wire_lease_request_encode(const struct wire_lease_request *e, uint8_t *to)
{
    memcpy(to, e->holder.bytes, 16);
    kho_store32(to + 16, e->ttl_ms);
    kho_store32(to + 20, 0);
    memcpy(to + 24, e->name, WIRE_LEASE_NAME);
}
/* Decodes a LEASE request. Returns false if a reserved bit is set. */
static inline bool wire_lease_request_decode(const uint8_t *from, struct wire_lease_request *ret)
{
    memcpy(ret->holder.bytes, from, 16);
    ret->ttl_ms = kho_load32(from + 16);
    memcpy(ret->name, from + 24, WIRE_LEASE_NAME);
    return kho_load32(from + 20) == 0;
}
static inline void wire_lease_response_encode(const struct wire_lease_response *e, uint8_t *to)
{
    kho_store32(to, e->held);
    kho_store32(to + 4, e->left_ms);
    memcpy(to + 8, e->name, WIRE_LEASE_NAME);
}
static inline void wire_lease_response_decode(const uint8_t *from, struct wire_lease_response *ret)
{
    ret->held = from[0] != 0;
    ret->left_ms = kho_load32(from + 4);
    memcpy(ret->name, from + 8, WIRE_LEASE_NAME);
}
static inline void wire_tombstones_request_encode(const struct wire_tombstones_request *e,
                                                  uint8_t *to)
{
    kho_store32(to, e->collection);
    kho_store32(to + 4, e->partition);
    kho_store64(to + 8, e->counter);
}
static inline void wire_tombstones_request_decode(const uint8_t *from,
                                                  struct wire_tombstones_request *ret)
{
    ret->collection = kho_load32(from);
    ret->partition = kho_load32(from + 4);
    ret->counter = kho_load64(from + 8);
}
static inline void wire_tombstones_response_encode(const struct wire_tombstones_response *e,
                                                   uint8_t *to)
{
    kho_store64(to, e->count);
    kho_store64(to + 8, e->sum_low);
    kho_store64(to + 16, e->sum_high);
    kho_store64(to + 24, e->watermark);
    kho_store64(to + 32, e->purgeable);
}
static inline void wire_tombstones_response_decode(const uint8_t *from,
                                                   struct wire_tombstones_response *ret)
{
    ret->count = kho_load64(from);
    ret->sum_low = kho_load64(from + 8);
    ret->sum_high = kho_load64(from + 16);
    ret->watermark = kho_load64(from + 24);
    ret->purgeable = kho_load64(from + 32);
}
static inline void wire_purge_request_encode(const struct wire_purge_request *e, uint8_t *to)
{
    kho_store32(to, e->partition);
    kho_store32(to + 4, 0);
    kho_store64(to + 8, e->counter);
}
/* Decodes an entry of a PURGE request. Returns false if a reserved bit is set. */
static inline bool wire_purge_request_decode(const uint8_t *from, struct wire_purge_request *ret)
{
    ret->partition = kho_load32(from);
    ret->counter = kho_load64(from + 8);
    return kho_load32(from + 4) == 0;
}

static inline void wire_stream_position_encode(const struct wire_stream_position *e, uint8_t *to)
{
    kho_store64(to, e->segment);
    kho_store64(to + 8, e->offset);
    kho_store64(to + 16, e->until);
}
static inline void wire_stream_position_decode(const uint8_t *from,
                                               struct wire_stream_position *ret)
{
    ret->segment = kho_load64(from);
    ret->offset = kho_load64(from + 8);
    ret->until = kho_load64(from + 16);
}
static inline void wire_stream_request_encode(const struct wire_stream_request *e, uint8_t *to)
{
    wire_stream_position_encode(&e->from, to);
    kho_store32(to + 24, e->limit);
    kho_store32(to + 28, e->frame);
}
static inline void wire_stream_request_decode(const uint8_t *from, struct wire_stream_request *ret)
{
    wire_stream_position_decode(from, &ret->from);
    ret->limit = kho_load32(from + 24);
    ret->frame = kho_load32(from + 28);
    ret->all_partitions = false;
    ret->collection = 0;
}
static inline void wire_stream_header_encode(const struct wire_stream_header *e, uint8_t *to)
{
    wire_stream_position_encode(&e->next, to);
    kho_store32(to + 24, e->scanned);
    kho_store32(to + 28, e->done);
}
static inline void wire_stream_header_decode(const uint8_t *from, struct wire_stream_header *ret)
{
    wire_stream_position_decode(from, &ret->next);
    ret->scanned = kho_load32(from + 24);
    ret->done = kho_load32(from + 28) == 1;
}

static inline bool wire_principal_valid(uint8_t role, const char *name)
{
    size_t len = strlen(name);
    return role < KHO_ROLES && (role == KHO_ROLE_NONE ? len == 0 : key_name_valid(name, len));
}
static inline void wire_principal_encode(const struct wire_principal *e, uint8_t *to)
{
    memset(to, 0, WIRE_PRINCIPAL_ENTRY);
    memcpy(to, e->name, strlen(e->name));
    to[32] = e->role;
    to[33] = e->fills_audit_log;
    kho_store16(to + 34, 0);
    kho_store32(to + 36, e->connections);
    kho_store64(to + 40, e->not_before_s);
    kho_store64(to + 48, e->not_after_s);
    kho_store64(to + 56, e->denials);
    kho_store64(to + 64, e->throttled_ms);
    kho_store32(to + 72, e->release);
}
/* Decodes a PRINCIPALS entry. Returns false if the role is unknown or the name invalid for it. */
static inline bool wire_principal_decode(const uint8_t *from, struct wire_principal *ret)
{
    struct wire_principal e = {.role = from[32],
                               .fills_audit_log = from[33] != 0,
                               .connections = kho_load32(from + 36),
                               .not_before_s = kho_load64(from + 40),
                               .not_after_s = kho_load64(from + 48),
                               .denials = kho_load64(from + 56),
                               .throttled_ms = kho_load64(from + 64),
                               .release = kho_load32(from + 72)};
    memcpy(e.name, from, KHO_PRINCIPAL_NAME_MAX);
    if (!wire_principal_valid(e.role, e.name))
        return false;
    *ret = e;
    return true;
}

static inline void wire_overload_encode(const struct wire_overload *e, uint8_t *to)
{
    memset(to, 0, WIRE_PRINCIPAL_ENTRY);
    memcpy(to, e->name, strlen(e->name));
    to[32] = (uint8_t)(e->role | WIRE_OVERLOAD_ROLE);
    to[33] = e->resource;
    kho_store32(to + 36, e->seconds);
}
/* Decodes a PRINCIPALS entry. Returns false unless it is a valid overload of a known resource. */
static inline bool wire_overload_decode(const uint8_t *from, struct wire_overload *ret)
{
    struct wire_overload e = {.role = (uint8_t)(from[32] ^ WIRE_OVERLOAD_ROLE),
                              .resource = from[33],
                              .seconds = kho_load32(from + 36)};
    memcpy(e.name, from, KHO_PRINCIPAL_NAME_MAX);
    if (!wire_principal_valid(e.role, e.name) || e.resource >= KHO_RESOURCES)
        return false;
    *ret = e;
    return true;
}

#endif
