/* result.h: the kinds of call that the client core accepts, and the result that each one reports.
 *
 * A function that submits a call returns 0 and stores the call's id, which is never 0. If it
 * returns an error, nothing has happened. `context` is returned unchanged in the result. If
 * `deadline_ms` is 0, the deadline from the client's options applies. */
#ifndef KHO_CLIENT_LIB_BASE_RESULT_H
#define KHO_CLIENT_LIB_BASE_RESULT_H

#include <internal/api/admin.h>
#include <internal/api/audit.h>
#include <internal/proto/map.h>
#include <kho/erasure.h>
#include <kho/feed.h>

struct client;

enum client_verb {
    CLIENT_PUT = 1,
    CLIENT_DEL,
    CLIENT_APPEND,
    CLIENT_GET,
    CLIENT_STAT, /* CLIENT_PUT to CLIENT_STAT are the calls on a batch of records */
    CLIENT_LIST,
    CLIENT_FEED,
    CLIENT_SCAN,
    CLIENT_FLUSH,
    CLIENT_OPENED,
    CLIENT_STATUS,
    CLIENT_ROLLBACK_STATUS,
    CLIENT_VERIFY,
    CLIENT_REPAIR,
    CLIENT_COLLECTION_CREATE,
    CLIENT_COLLECTION_SET,
    CLIENT_COLLECTION_DROP,
    CLIENT_COLLECTION_RENAME,
    CLIENT_SECURITY_CHANGE,
    CLIENT_PRINCIPALS,
    CLIENT_MAP_PUSH,
    CLIENT_READMIT,
    CLIENT_MEMBER,
    CLIENT_SET_AUTHORITY,
    CLIENT_LOCATE,
    CLIENT_REBALANCE_STATUS,
    CLIENT_LEASE,
    CLIENT_MAP_REFRESH,
    CLIENT_CLUSTER_INIT,
    CLIENT_HEALTH,
    CLIENT_CLOSED,
    CLIENT_CAPACITY,
    CLIENT_AUDIT,
    CLIENT_ERASE,
    CLIENT_VERIFY_DEEP,
    CLIENT_AUDIT_STATUS
};

/* Returns true if all `count` words are zero. It checks the `reserved` member of public structs. */
static inline bool reserved_is_zero(const uint64_t *reserved, size_t count)
{
    uint64_t bits = 0;
    for (size_t i = 0; i < count; i++)
        bits |= reserved[i];
    return bits == 0;
}

#define CLIENT_INIT_MESSAGE_SIZE 1024u
#define CLIENT_DENIAL_SIZE       768u

struct client_done {
    enum client_verb verb;
    kho_call_id call;
    void *context;
    int status;
    uint32_t collection; /* the id of the collection of a listing, a scan or a feed */
    bool of_group;       /* the listing covers only one group */
    const char *refusal; /* if the client has refused an erasure: the cause and the remedy */
    bool last;           /* false only in the progress reports of a repair or a verification */
    union {
        struct {
            const struct kho_result *results;
            size_t count;
            struct kho_cursor next;
            struct kho_feed_cursor feed_cursor; /* valid only if `status` is 0 */
            int done;
        } records;
        struct {
            const struct kho_node_status *nodes;
            size_t count;
        } node_status;
        struct {
            const struct kho_verify_result *results;
            size_t count;
        } verify;
        struct {
            const struct kho_principal *entries;
            size_t count;
        } principals;
        struct kho_audit_result audit;
        struct kho_health_report health;
        struct kho_verify_deep_result verify_deep;
        struct kho_repair_result repair;
        struct kho_node_change_result member;
        struct kho_rebalance_status rebalance;
        struct kho_lease lease;
        const struct kho_receipt *receipt; /* an erasure's receipt, or NULL if there is none */
        struct {
            const char *message; /* empty on success */
            const uint8_t *map;  /* the cluster's map; NULL unless the cluster exists */
            size_t map_len;
        } init;
    };
};

#endif
