/* responses.h: works out from the bytes on a node's connections what its responses have revealed
 * about records, and what they have done to them.
 *
 * It follows the description in wire.h, and knows nothing about the audit log's hooks in the node.
 * A response counts from the moment at which the node passes it to the network. */
#ifndef KHO_TESTS_SIM_PRIVACY_RESPONSES_H
#define KHO_TESTS_SIM_PRIVACY_RESPONSES_H

#include "tests/sim/check/run_state.h"
#include <internal/proto/audit.h>

/* What the audit log must have an entry for. */
struct access {
    uint64_t client;    /* responses_client_id() ^ responses_label_id() */
    uint8_t kind;       /* AUDIT_KEYS, AUDIT_RANGE or AUDIT_EVENT */
    uint8_t type;       /* of the request */
    uint8_t outcomes;   /* a bit for each enum audit_outcome that would be true */
    bool needs_purpose; /* the client has stated a purpose, and a grant has allowed it */
    bool denied_late;   /* it was denied, but may have been logged while a grant allowed it */
    uint32_t actions;   /* a bit for each enum audit_action that would be true */
    uint32_t collection, partition;
    uint32_t group;                     /* the group tag, or 0 if the request had no key */
    struct key_fingerprint first, last; /* equal for a key */
    struct version version;             /* of a write */
    /* When the node received the end of the request, and when it sent the response. */
    uint64_t request_ns, response_ns;
    /* The same by the node's clock, or 0 and UINT64_MAX if that was changed in between. */
    uint64_t request_ms, response_ms;
};

typedef void (*access_callback)(struct workload *workload, const struct node_shard *shard,
                                const struct access *access);

struct responses *responses_create(struct workload *workload, access_callback callback);
void responses_destroy(struct responses *responses);
/* These follow a connection. `peer` is NULL if it has no certificate. */
void responses_accepted(struct responses *responses, const struct node_shard *shard, int32_t conn,
                        const struct principal *peer, const struct wire_hello_client *hello);
void responses_received(struct responses *responses, const struct node_shard *shard, int32_t conn,
                        const uint8_t *bytes, size_t len);
void responses_sent(struct responses *responses, const struct node_shard *shard, int32_t conn,
                    const uint8_t *bytes, size_t len);

/* Returns a hash of a certificate's role, name and fingerprint, and of the stated purpose. */
uint64_t responses_client_id(const struct audit_client *client);
/* Returns a hash of a call id and an actor, which is 0 if both are absent. */
uint64_t responses_label_id(uint32_t call, const uint8_t *actor, size_t actor_len);

#endif
