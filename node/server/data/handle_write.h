/* handle_write.h: handles WRITE, and the steps that all kinds of write share. */
#ifndef KHO_NODE_HANDLE_WRITE_H
#define KHO_NODE_HANDLE_WRITE_H

#include "node/rpc/access.h"
#include "node/rpc/backpressure.h"
#include "node/rpc/request.h"

enum serve_verdict serve_write(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                               uint32_t len);
/* One record whose layout and value are checked; the status of its entry, and the sequence where it
 * is 0. */
int serve_write_record(struct conn *conn, struct serve_policy *policy, const struct record *record,
                       bool copy, uint64_t drops, uint64_t *ret_sequence);
/* Answers what has become durable, or never will. */
void serve_write_progress(struct serve *serve);

/* A block as it came. */
struct serve_block {
    const uint8_t *stored;
    uint32_t stored_len, raw_len;
    uint32_t records;
};

/* Admits and stores `count` records decoded in serve->entries, from `first` on: where `block` isn't
 * NULL as that block, if all of it can be; else one by one. Their statuses go to serve->statuses;
 * *highest rises to the sequence to wait for. Returns how many were refused. */
uint32_t serve_write_entries(struct conn *conn, struct serve_policy *policy, uint32_t first,
                             uint32_t count, bool copy, const struct serve_block *block,
                             uint64_t *highest);
/* The entries of the frame are stored, or refused: its request waits for the commit. */
void serve_write_await(struct request *request, uint64_t sequence, uint32_t refused);

#endif
