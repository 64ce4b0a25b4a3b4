/* auditing.h: decides what the shard writes to its audit log, and who must wait for the log or is
 * refused (R13).
 *
 * The dispatcher passes every frame and every run of a coroutine through this module first. That
 * makes room for all the entries that it can cause, so adding them cannot fail. They are added in
 * the step that produces the response, and the driver gets the response only after that step.
 *
 * - A handler of keys gets KHO_EAUDIT from access_policy() if it must not serve a key. It passes
 *   each key that it serves or denies to auditing_key().
 * - A coroutine that moves request->query through a range needs no call, because the dispatcher
 *   logs the range that the coroutine has listed.
 * - A request that counts records is logged as an event, once per hour and connection.
 * - A request of any other type is logged as an event, unless auditing.c lists it as exempt. */
#ifndef KHO_NODE_RPC_AUDITING_H
#define KHO_NODE_RPC_AUDITING_H

#include "node/audit/audit_log.h"
#include "node/rpc/access.h"
#include "node/rpc/request.h"

/* --- The dispatcher --------------------------------------------------------------------------- */

/* Logs the current map if it is new. Call it before any work is done for a client. */
void auditing_apply_map(struct server *server);
/* Returns 0 if an allowed frame may be handled now, -EAGAIN if it must wait, or KHO_EAUDIT. */
int auditing_frame_begin(struct conn *conn, const struct wire_header *header, const uint8_t *body,
                         uint32_t len);
/* Logs the frame as an event if its type needs that. Call it after the handler has consumed it. */
void auditing_frame_end(struct conn *conn, const struct wire_header *header);
/* Returns true if a frame of this many entries would no longer have to wait. */
bool auditing_may_resume(const struct server *server, uint32_t entries);
/* Like auditing_frame_begin(), for one run of a coroutine. */
int auditing_coroutine_begin(struct request *request);
/* Logs the key range that the coroutine listed since auditing_coroutine_begin(). request_end()
 * calls it too. */
void auditing_coroutine_end(struct request *request);
/* Logs, per principal, the number of denials that were not logged singly. Call it periodically. */
void auditing_count_denials(struct server *server);
/* Sets the statistics of the audit log. */
void auditing_stats(const struct server *server, uint64_t *stats);

/* --- Handlers --------------------------------------------------------------------------------- */

/* Returns a key in the audit log's form. `has_key` is false if the request has only its hash. */
static inline struct audit_key auditing_key_of(const struct access_policy *policy,
                                               uint32_t partition, struct key_hash hash,
                                               bool has_key, enum audit_outcome outcome)
{
    return (struct audit_key){.partition = (uint16_t)partition,
                              .outcome = (uint8_t)outcome,
                              .fingerprint = key_fingerprint(hash),
                              .group = has_key ? audit_group_tag(&policy->keys, hash) : 0};
}

/* If `key` belongs to an upload of an object, gives *logged the fingerprint of the object's name,
 * and returns AUDIT_ENTRY_CHUNK or AUDIT_ENTRY_UPLOAD. Otherwise it returns 0. */
uint8_t auditing_name_object(const struct access_policy *policy, const void *key, size_t key_len,
                             struct audit_key *logged);

/* Returns the audit outcome for `status`, or for `state` (enum wire_state) if `status` is 0. */
static inline enum audit_outcome auditing_outcome(int status, uint8_t state)
{
    if (status == KHO_EDENIED || state == WIRE_DENIED)
        return AUDIT_DENIED;
    if (status != 0 || state == WIRE_UNKNOWN)
        return AUDIT_FAILED;
    return state == WIRE_ABSENT || state == WIRE_TOMBSTONE ? AUDIT_ABSENT : AUDIT_OK;
}

/* Returns true if a key must be logged, given its status from access_policy() or a later step. */
static inline bool auditing_wants(const struct access_policy *policy, int status)
{
    return policy->audited && status != KHO_ENOCOLLECTION && status != KHO_EAUDIT;
}

/* Returns KHO_EAUDIT if access_policy() has returned that for a key of this frame, else 0. */
static inline int auditing_frame_status(const struct conn *conn)
{
    return server_of(conn)->auditing.key_refused ? KHO_EAUDIT : 0;
}

/* Makes the keys and ranges that are logged next carry the labels of an earlier frame's request. */
static inline void auditing_resume(const struct request *request)
{
    server_of(request->conn)->auditing.labels = request->labels;
}

/* The slow path of auditing_key(): adds an entry, and returns where its body goes. */
uint8_t *auditing_entry_add(struct conn *conn, struct audit_entry entry, struct wire_label label);

/* Logs an access to a key, with the label of the request's entry `index`. `flags` are
 * AUDIT_ENTRY_*. The caller must have just called access_policy() with `policy`, and
 * auditing_wants() must be true. Call it at most once per entry of the frame. Returns where the
 * caller must store a write's version. */
static inline uint8_t *auditing_key(struct conn *conn, const struct access_policy *policy,
                                    uint32_t index, enum audit_action action, uint8_t flags,
                                    struct audit_key key)
{
    _Static_assert(AUDIT_ACTION_END <= 16, "an action and four flags share a byte");
    struct auditing *auditing = &server_of(conn)->auditing;
    struct wire_label label = wire_label_of(&auditing->labels, index);

    /* Consecutive keys share an entry if all of this is equal. */
    uint64_t shared = (uint64_t)policy->collection << 32 | (uint32_t)label.actor_offset << 16 |
                      (uint32_t)label.actor_len << 8 | (uint32_t)flags << 4 | action;
    uint32_t stride = audit_key_stride((uint8_t)action);
    uint8_t *to =
        shared == auditing->entry ? audit_buffer_extend(&auditing->log->buffer, stride) : NULL;
    if (to == NULL) {
        const struct audit_entry entry = {.kind = AUDIT_KEYS,
                                          .action = (uint8_t)action,
                                          .flags = flags,
                                          .collection = policy->collection,
                                          .body_len = (uint16_t)stride};
        to = auditing_entry_add(conn, entry, label);
        auditing->entry = shared;
    }

    key.call = label.call;
    audit_key_encode(&key, to);
    auditing->log->entries++;
    conn->account->audit_bytes += stride;
    return to + AUDIT_KEY_SIZE;
}

/* Logs `count` records that were written or refused, starting at the request's entry `first`. An
 * entry with the status 0 must have its partition and hash. `policy` is only a cache. */
void auditing_writes(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                     const struct store_entry *entries, const int32_t *statuses, uint32_t first,
                     uint32_t count);
/* Logs that a STREAM exports the wanted partitions; see wire.h for `wanted`. */
void auditing_stream(struct conn *conn, uint32_t collection, const uint8_t *wanted);
/* Logs the range of keys that a KHO_LIST_GROUP request may return. Call it before the coroutine
 * begins. request->body must hold the group's placement key (key.h). */
void auditing_group(const struct request *request, const struct access_policy *policy);
/* Logs one of an account's denials, if the shard audits and the log has space. */
void auditing_denial(struct server *server, struct account *account, const struct principal *peer,
                     uint32_t collection, const char *text);
/* Logs `text` as an event of a frame that passed auditing_frame_begin(). The entry is charged to
 * the audit log usage of the connection's principal. */
void auditing_event(struct conn *conn, enum audit_action action, uint32_t collection,
                    const char *text);

#endif
