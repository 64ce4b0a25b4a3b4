/* handle_write.h: handles WRITE, and provides the code that all kinds of write share. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_WRITE_H
#define KHO_NODE_SERVER_DATA_HANDLE_WRITE_H

#include "node/rpc/access.h"
#include "node/rpc/backpressure.h"
#include "node/rpc/request.h"

#include <internal/proto/attestation.h>

/* Returns the access that a write with these frame flags needs. */
static inline enum access_kind handle_write_access(uint8_t flags)
{
    if ((flags & KHO_FRAME_ATTESTED) != 0)
        return ACCESS_READ;
    return (flags & KHO_FRAME_COPY) != 0 ? ACCESS_COPY : ACCESS_WRITE;
}

/* What precedes a record in a WRITE or a WRITE_LARGE. */
struct write_preamble {
    /* With KHO_FRAME_COPY: the purge generation that this node reported before the source replica
     * was read (R7). */
    uint64_t purge_generation;
    struct attestations proof; /* with KHO_FRAME_ATTESTED: the signed promises for the record */
};
/* Decodes a record's preamble in a frame with these flags, or skips the vouchers of a WRITE_LARGE.
 * Returns its size, or KHO_EMALFORMED. */
int handle_write_preamble(const uint8_t *from, uint32_t len, uint8_t flags,
                          struct write_preamble *ret_preamble);

enum frame_result handle_write(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
/* Stores one record whose encoding and content hash have been verified.
 *
 * It is entry `index` of a frame with these `flags`. `policy` caches the collection's settings, and
 * starts zeroed. Returns the record's status. On success, *ret_sequence is the commit to wait for.
 */
int handle_write_record(struct conn *conn, struct access_policy *policy, uint32_t index,
                        const struct record *record, uint8_t flags,
                        const struct write_preamble *preamble, uint64_t *ret_sequence);
/* Answers all records of server->entries with KHO_EBUSY and returns true, if they are copies that
 * must wait for compaction. The client repeats the whole frame, so any part that was stored would
 * be sent and audited again. */
bool handle_write_defers_copies(struct request *request, bool is_repair);
/* Responds to the waiting requests whose commit has become durable or has failed. */
void handle_write_acknowledge(struct server *server);

/* Checks and stores `count` records of server->entries, starting at `first`. `policy` is as for
 * handle_write_record(). `is_repair` is true for existing versions (KHO_FRAME_COPY). If `block` is
 * not NULL and all records are accepted, they are stored as that block; otherwise one by one.
 *
 * It writes their statuses to server->statuses, and raises *highest_sequence to the sequence of the
 * commit to wait for. Returns the number of refused records. */
uint32_t handle_write_entries(struct conn *conn, struct access_policy *policy, uint32_t first,
                              uint32_t count, bool is_repair, const struct received_block *block,
                              uint64_t *highest_sequence);
/* Makes the request wait until the commit `sequence` is durable. Call it after each of its entries
 * was stored or refused. `refused` is the number of refused entries; if there are any, the statuses
 * are taken from server->statuses. */
void handle_write_await(struct request *request, uint64_t sequence, uint32_t refused);

#endif
