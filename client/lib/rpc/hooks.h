/* hooks.h: the callbacks through which sessions and routing reach the directories above them.
 *
 * client.c sets the table when it creates a client. No member is NULL. Each hook runs once per
 * send, tick or map, never per record. */
#ifndef KHO_CLIENT_LIB_RPC_HOOKS_H
#define KHO_CLIENT_LIB_RPC_HOOKS_H

#include "client/lib/rpc/types.h"

struct rpc_hooks {
    /* The driver has completed the send with this serial number. */
    void (*session_sent)(struct session *session, uint64_t send_serial, struct kho_now now);
    /* The connection has broken, and the requests that were in flight on it have been ended or
     * queued again. */
    void (*session_broke)(struct client *client, struct session *session, struct kho_now now);
    /* The node has become unavailable (session_unavailable()). */
    void (*session_became_unavailable)(struct client *client, struct session *session,
                                       struct kho_now now);
    /* Runs at the end of the session's tick. It does not run for seeds. */
    void (*session_tick)(struct client *client, struct session *session, struct kho_now now);
    /* Returns when `session_tick` is next due, or CLIENT_NEVER. */
    uint64_t (*session_deadline)(const struct client *client, const struct session *session);
    /* The current map is about to be replaced. The hook must take back all reads and writes of keys
     * that are queued or in flight on a session. */
    void (*map_changing)(struct client *client);
    /* Another map has become the current one. This runs before the `map_changed` of each call. */
    void (*map_changed)(struct client *client, struct kho_now now);
    /* The nodes hold maps of different epochs. */
    void (*epochs_differ)(struct client *client, struct kho_now now);
};

#endif
