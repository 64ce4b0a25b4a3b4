/* hold_case.h: the id of the case in the name of a legal hold. */
#ifndef KHO_CLIENT_LIB_ERASURE_HOLD_CASE_H
#define KHO_CLIENT_LIB_ERASURE_HOLD_CASE_H

#include <internal/proto/map.h>

struct hold_case {
    char text[KHO_NAME_MAX + 1];
};
/* Returns the id of the case in a hold's name, or the whole name if it has another form. */
static inline struct hold_case hold_case(const char *name)
{
    struct hold_case id;
    const char *tag = NULL;
    if (strncmp(name, KHO_HOLD_PREFIX, strlen(KHO_HOLD_PREFIX)) == 0) {
        name += strlen(KHO_HOLD_PREFIX);
        tag = strrchr(name, '.');
    }
    int len = (int)(tag != NULL ? (size_t)(tag - name) : strlen(name));
    snprintf(id.text, sizeof id.text, "%.*s", len, name);
    return id;
}

#endif
