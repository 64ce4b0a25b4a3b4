/* collection_name.h: checks the names of collections that come from files or from users. */
#ifndef KHO_CLIENT_TOOLS_OPS_COPY_COLLECTION_NAME_H
#define KHO_CLIENT_TOOLS_OPS_COPY_COLLECTION_NAME_H

#include <stdbool.h>
#include <string.h>

enum { COLLECTION_NAME_SIZE = 65 };

/* Returns true if the first `len` bytes of the string are a valid name for a collection. */
static inline bool collection_name_valid(const char *name, size_t len)
{
    return len > 0 && len < COLLECTION_NAME_SIZE &&
           strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789._-") >= len;
}

/* Returns true if the list `names`, which ends with NULL, is empty or contains `name`. */
static inline bool collection_names_select(const char *const *names, const char *name)
{
    bool selected = names[0] == NULL;
    for (; *names != NULL; names++)
        selected |= strcmp(*names, name) == 0;
    return selected;
}

#endif
