/* collection.h: the calls that create, change, drop and rename a collection. */
#ifndef KHO_CLIENT_LIB_CONTROL_COLLECTION_H
#define KHO_CLIENT_LIB_CONTROL_COLLECTION_H

#include <internal/api/names.h>

#include "client/lib/base/result.h"
#include "client/lib/map/map_update.h"

/* Returns 0 if each member of `settings` is in range, else KHO_ECOLLECTIONNAME or
 * -EINVAL. */
int client_collection_check(const struct kho_collection_info *settings);
/* Creates a collection in `parts`, a draft of `map`. If its name exists, it gets all the settings
 * that can change. Returns 0, or an error of kho_collection_create() or kho_collection_set().
 */
int collection_create_or_set(const struct map *map, const struct kho_collection_info *settings,
                             struct map_update_parts *parts);
int client_collection_create_with(struct client *client, const struct kho_collection_info *settings,
                                  uint32_t deadline_ms, void *context, struct kho_now now,
                                  kho_call_id *ret_call);
int client_collection_set(struct client *client, const struct kho_collection_info *settings,
                          unsigned which, uint32_t deadline_ms, void *context, struct kho_now now,
                          kho_call_id *ret_call);
int client_collection_drop(struct client *client, const char *name, uint32_t deadline_ms,
                           void *context, struct kho_now now, kho_call_id *ret_call);
int client_collection_delete(struct client *client, const char *name, uint32_t deadline_ms,
                             void *context, struct kho_now now, kho_call_id *ret_call);
int client_collection_rename(struct client *client, const char *name, const char *to, int take_over,
                             uint32_t deadline_ms, void *context, struct kho_now now,
                             kho_call_id *ret_call);
int client_names_adopt(struct client *client, const struct name_row *rows, size_t count,
                       uint32_t deadline_ms, void *context, struct kho_now now,
                       kho_call_id *ret_call);
int client_names_forget(struct client *client, const char *name, uint32_t until_s,
                        uint32_t deadline_ms, void *context, struct kho_now now,
                        kho_call_id *ret_call);

#endif
