/* object_transfer.h: the parts of `kho put` and `kho get` that stream objects.
 *
 * The collection is the command's first argument, and holds objects. The functions close the
 * connection, print their results and errors, and return an exit code. The first SIGINT or SIGTERM
 * ends them cleanly. */
#ifndef KHO_CLIENT_TOOLS_CLI_RECORDS_OBJECT_TRANSFER_H
#define KHO_CLIENT_TOOLS_CLI_RECORDS_OBJECT_TRANSFER_H

#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"

/* Stores all of `value` under the key of `item`, with the item's condition and expiry time. */
int object_transfer_put(const struct args *args, struct connection *connection,
                        const struct kho_item *item, const struct input *value);
/* Writes an object to `file`, or to standard output if that is NULL. A failure leaves `file`
 * unchanged, and takes back the output if standard output is a regular file. */
int object_transfer_get(const struct args *args, struct connection *connection,
                        const struct kho_item *item, const char *file);

#endif
