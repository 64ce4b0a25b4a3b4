/* claim.h: what a call tells the nodes about itself, for their audit logs (wire.h, R13). */
#ifndef KHO_CLIENT_LIB_BASE_CLAIM_H
#define KHO_CLIENT_LIB_BASE_CLAIM_H

#include <string.h>

#include <internal/base/utf8.h>
#include <kho/limits.h>

struct claim {
    uint32_t call; /* the same in all requests of the call; 0 if it makes no claim */
    uint8_t actor_len;
    char actor[KHO_ACTOR_MAX]; /* not terminated */
};

/* Returns true if the text may be an actor. NULL and the empty text name no actor, and are valid.
 */
static inline bool claim_actor_valid(const char *text)
{
    const uint8_t *bytes = (const uint8_t *)text;
    size_t len = text != NULL ? strnlen(text, KHO_ACTOR_MAX + 1) : 0;
    return len == 0 || (len <= KHO_ACTOR_MAX && utf8_is_text(bytes, bytes + len));
}

#endif
