/* item.h: the write path of a key op, and the steps that reads and writes share. */
#ifndef KHO_CLIENT_KV_ITEM_H
#define KHO_CLIENT_KV_ITEM_H

#include "client/kv/types.h"

/* It has been out of reach for long: items that can't have a majority end. */
void items_session_given_up(struct client *client, struct session *session, struct kho_now now);
/* Starts an item whose turn has come, or starts it again under a new map. */
void item_start(struct client *client, struct item *item, struct kho_now now);
/* Starts those whose turn came within this step. */
void items_run_ready(struct client *client, struct kho_now now);
void item_end_read(struct client *client, struct item *item, int status);
/* Ends an item for an outer cause (deadline, cancel, unavailable): a write that was sent in doubt.
 */
void item_give_up(struct client *client, struct item *item, int status, struct kho_now now);
/* Ends what an applied write still does for laggards. */
void item_background_end(struct client *client, struct item *item);
/* The same under a new map: all its replicas are sent the record (again). */
void item_background_restart(struct client *client, struct item *item, struct kho_now now);
/* True where some replica may have the version of a write. */
bool item_may_be_there(const struct item *item);
void item_probe_answered(struct client *client, struct slot *slot,
                         const struct wire_probe_answer *answer, bool suspect, uint64_t wall_ms,
                         struct kho_now now);
void item_write_answered(struct client *client, struct slot *slot, int status, struct kho_now now);
/* Too few replicas are left to go on? Then it ends. */
void item_check_reach(struct client *client, struct item *item, struct kho_now now);

#endif
