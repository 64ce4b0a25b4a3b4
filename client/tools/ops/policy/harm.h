/* harm.h: finds out whether new settings would destroy a collection's records or stop its writers,
 * so that a command can say so and ask first. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_HARM_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_HARM_H

#include "client/tools/ops/cluster/connection.h"

enum { HARM_TEXT_SIZE = 400 };

/* Considers giving the collection `name` the members of `settings` that `which` selects, as in
 * kho_collection_set(). Returns false if that is harmless, or if there is no such collection.
 * Otherwise it writes the effect to `ret_text`, as a sentence without a full stop. If the records
 * that would expire cannot be counted, it assumes harm.
 *
 * If the settings let records expire sooner, the function reads the whole collection, and reports
 * its progress to `observer`. It changes nothing. */
bool harm_of_settings(struct connection *connection, const char *name,
                      const struct kho_collection_info *settings, unsigned which,
                      const struct ops_observer *observer, char ret_text[HARM_TEXT_SIZE]);

#endif
