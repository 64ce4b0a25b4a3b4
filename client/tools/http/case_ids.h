/* case_ids.h: keeps the ids of legal cases out of the documents that need no password.
 *
 * A hold's name is kho.hold.CASE.TAG. It can reach a document in many ways, such as an alarm or the
 * name of a damaged backup file, so the server removes the ids from all that it sends. */
#ifndef KHO_CLIENT_TOOLS_HTTP_CASE_IDS_H
#define KHO_CLIENT_TOOLS_HTTP_CASE_IDS_H

#include <stddef.h>

/* Shortens each hold's name in the `len` bytes of `text` to kho.hold.TAG, and returns the new
 * length. Of a name without a tag, only the prefix remains. */
[[nodiscard]] size_t case_ids_remove(char *text, size_t len);

#endif
