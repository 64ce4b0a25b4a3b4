/* admin_call.h: the life cycle that all admin calls share.
 *
 * A call waits until the client has a map, and is then started. It may pause and be started again
 * any number of times. It ends when its own code ends it, at its deadline, or when the caller
 * cancels it. A kind of call supplies only the steps in `struct admin_kind`. */
#ifndef KHO_CLIENT_LIB_CONTROL_ADMIN_CALL_H
#define KHO_CLIENT_LIB_CONTROL_ADMIN_CALL_H

#include "client/lib/map/map_update.h"

struct admin_call;

/* `start` and `stop` are required. The other members may be NULL. */
struct admin_kind {
    /* Starts an attempt. The client has a map, and the deadline has not passed. */
    void (*start)(struct client *client, struct admin_call *admin, struct kho_now now);
    /* Cancels everything that is in flight. It may be called more than once. */
    void (*stop)(struct client *client, struct admin_call *admin);
    /* Fills in the result when the call ends. It runs before `stop`. */
    void (*finish)(struct client *client, struct admin_call *admin, int status, struct kho_now now);
    /* Returns the status of a call whose deadline has passed. `status` is the default. */
    int (*timeout_status)(struct admin_call *admin, int status);
    /* Reacts to a new map. If `waiting` is set when this returns, `start` runs without further
     * delay. */
    void (*map_changed)(struct client *client, struct admin_call *admin, struct kho_now now);
    bool accepts_older_map; /* as in struct call_kind */
    /* Frees the memory of the result, after the result has been delivered. */
    void (*free_result)(struct client *client, struct admin_call *admin);
};

/* This must be the first member of the struct of each kind of call. */
struct admin_call {
    struct call call;
    const struct admin_kind *kind;
    bool waiting; /* the call is waiting for the first map, or for the end of a pause */
    /* If not 0, the call reports this error at its deadline instead of KHO_EDEADLINE. */
    int deadline_status;
    struct map_update *change; /* the call's map update, or NULL; see admin_call_prepare_change() */
};

/* Submits a call that was allocated zeroed. Ownership and errors are those of call_submit(). */
int admin_call_submit(struct client *client, struct admin_call *admin,
                      const struct admin_kind *kind, enum client_verb verb, uint32_t deadline_ms,
                      void *context, struct kho_now now, kho_call_id *ret_call);
/* Starts the call again at `at_ns`, or earlier if a new map arrives. */
void admin_call_retry(struct client *client, struct admin_call *admin, uint64_t at_ns);
/* Runs the `finish` and `stop` callbacks, and ends the call. It must not have ended before. */
void admin_call_end(struct client *client, struct admin_call *admin, int status,
                    struct kho_now now);
/* Attaches an idle map update to the call, so that map_update_start() can start it. `edit` computes
 * the new map, and `end` receives the result (map_update.h). The call becomes the update's owner,
 * and the call's timer drives it. The update must live as long as the call. */
void admin_call_prepare_change(struct admin_call *admin, struct map_update *change,
                               map_update_edit_fn edit, map_update_end_fn end);
/* An `end` callback for a map update: it ends the admin call with the update's status. */
void admin_call_end_with_change(struct client *client, struct map_update *change, int status,
                                struct kho_now now);
/* Sets the timer to the deadline, or to the wake-up time of the map update if that is earlier. Does
 * nothing if the call has ended. */
void admin_call_set_timer(struct client *client, struct admin_call *admin);

#endif
