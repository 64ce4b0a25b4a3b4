/* audit.h: reads the audit log of a secured cluster (R13).
 *
 * Each shard of each node has its own chain of signed blocks. This call only transports them. The
 * caller must verify the signatures and the chain, as `kho audit collect` does. The format of a
 * block is described in include/internal/proto/audit.h. The rules of kho.h for
 * asynchronous calls apply. */
#ifndef KHO_INTERNAL_API_AUDIT_H
#define KHO_INTERNAL_API_AUDIT_H

#include <kho/kho.h>

/* The actor (kho_set_actor) of an expiry pass. An admin's scan with this actor counts as
 * maintenance, and not as a bulk read. */
#define KHO_ACTOR_EXPIRY "kho expiry"
/* The same for the sweep, which deletes the unused records of objects. */
#define KHO_ACTOR_SWEEP "kho sweep"

/* A value for `first` that fetches no block. The result's `oldest` is then the first block that the
 * caller has not acknowledged, and its `next` is this value. */
#define KHO_AUDIT_UNACKNOWLEDGED UINT64_MAX

struct kho_audit_request {
    uint8_t incarnation[16]; /* selects the node; see struct kho_map_node */
    uint32_t shard;
    /* The sequence of the first block to return. If the shard no longer has that block, it starts
     * with its oldest. With 0, it returns no block. */
    uint64_t first;
    /* States that the caller has durably stored all blocks up to this sequence, so that the shard
     * may free them. 0 frees nothing. It counts only if the map lists the caller as an auditor. */
    uint64_t acknowledged;
};

struct kho_audit_result {
    uint64_t oldest; /* the sequence of the first block that the shard still has */
    uint64_t next; /* 1 + the sequence of the shard's last block, even if that is not on disk yet */
    /* `count` whole blocks, one after the other, with `len` bytes in all. That is at most about
     * 4 MiB, so ask again if the last block is not the one before `next`. */
    const uint8_t *blocks;
    size_t count, len;
};

/* Receives kho_audit's `result`, which is valid during the callback, and zero after an error. */
typedef void (*kho_audit_cb)(struct kho *client, int status, const struct kho_audit_result *result,
                             void *arg);
/* Fetches durable blocks from one shard. The client must have an auditor's certificate. `request`
 * is copied. The callback receives 0, or one of these errors:
 * - KHO_EDENIED: the client is not an auditor.
 * - KHO_EINCARNATION or KHO_ESHARD: the map has no such node or shard, or the node has been
 *   reinitialised.
 * - KHO_EDAMAGED: the shard cannot read the first block. The following one may be intact.
 * - KHO_EUNSIGNED: the cluster is not secured, so it has no audit log.
 * - KHO_EMALFORMED: the response is invalid.
 * - KHO_EUNAVAILABLE, KHO_EDEADLINE, -ENOMEM, or another error of the connection.
 *
 * The call itself returns 0, -EINVAL, -ENOMEM or KHO_ECLOSED. */
KHO_API int kho_audit(struct kho *client, const struct kho_audit_request *request,
                      uint32_t deadline_ms, kho_audit_cb cb, void *arg);

#endif
