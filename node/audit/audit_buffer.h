/* audit_buffer.h: collects entries into blocks (proto/audit.h), which it lays out as the frames of
 * one write (audit_frame.h). The blocks are signed later, when the log writes them.
 *
 * No function fails. The caller checks beforehand that there is room for all that it will add. */
#ifndef KHO_NODE_AUDIT_AUDIT_BUFFER_H
#define KHO_NODE_AUDIT_AUDIT_BUFFER_H

#include "node/audit/audit_frame.h"

#include <kho/limits.h>

enum {
    AUDIT_BUFFER_BYTES = 1744 << 10,
    AUDIT_BLOCK_OVERHEADS = 16 << 10, /* the limit on the bytes that a batch needs per block */
    /* The most bytes that logging one key or range adds. A request also needs one CLIENT entry
     * per block, which counts among the overheads. */
    AUDIT_KEY_BYTES_MAX = AUDIT_ENTRY_HEADER + KHO_ACTOR_MAX + AUDIT_RANGE_SIZE,
    AUDIT_EVENT_MAX = 2048 /* the longest text of an event; longer ones are truncated */
};

/* The frames of one write. */
struct audit_batch {
    uint8_t *data; /* a buffer of AUDIT_BUFFER_BYTES */
    uint32_t len;
    uint64_t since_ns; /* the time of its first entry */
};

struct audit_buffer {
    struct audit_batch batch;
    uint64_t next;             /* the sequence of the next block to open */
    struct audit_header block; /* the open block; its sequence is 0 if there is none */
    uint32_t block_offset;     /* where the open block's frame starts in the batch */
    uint16_t clients;          /* the number of CLIENT entries in the open block */
    uint16_t next_flags;       /* the flags of the next block to open */
    uint32_t entry_offset;     /* where the last entry starts */
    uint32_t entry_end;        /* how far that entry may grow; 0 if it cannot grow */
};

/* Returns true if entries of `bytes` in total fit, however they are divided into blocks. */
static inline bool audit_buffer_has_room(const struct audit_buffer *buffer, uint32_t bytes)
{
    return (uint64_t)buffer->batch.len + bytes + AUDIT_BLOCK_OVERHEADS <= AUDIT_BUFFER_BYTES;
}

/* Ensures that the open block has room for a CLIENT entry and an entry with `len` bytes of actor
 * and body. Call it before the next two functions: a client's number is valid only in its block. */
void audit_buffer_prepare(struct audit_buffer *buffer, uint32_t len, struct kho_now now);
/* Adds a CLIENT entry, and returns its number. */
uint16_t audit_buffer_add_client(struct audit_buffer *buffer, const struct audit_client *client,
                                 struct kho_now now);
/* Adds an entry with its actor and the time `now`, and returns where the caller must write its
 * body. */
uint8_t *audit_buffer_add(struct audit_buffer *buffer, struct audit_entry entry,
                          struct kho_now now);
/* Adds an EVENT entry. `client` is NULL if there is none. */
void audit_buffer_add_event(struct audit_buffer *buffer, enum audit_action action,
                            const struct audit_client *client, uint32_t collection,
                            const char *text, struct kho_now now);

/* Extends the last entry by `bytes` if it is a KEYS entry and has room, and returns where to write
 * them. Otherwise it returns NULL. */
static inline uint8_t *audit_buffer_extend(struct audit_buffer *buffer, uint32_t bytes)
{
    struct audit_batch *batch = &buffer->batch;
    uint32_t end = batch->len + bytes;
    if (end > buffer->entry_end)
        return NULL;
    batch->len = end;
    uint8_t *body_len = batch->data + buffer->entry_offset + 12;
    kho_store16(body_len, (uint16_t)(kho_load16(body_len) + bytes));
    return batch->data + end - bytes;
}

/* Closes the open block, and exchanges the buffer's batch with the empty `batch`. In the blocks
 * that `batch` receives, only the header's flags, length, sequence and time are set so far. */
void audit_buffer_swap(struct audit_buffer *buffer, struct audit_batch *batch);

#endif
