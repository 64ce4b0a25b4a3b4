/* label.h: what a call tells the nodes about itself, for their audit logs (wire.h, R13). */
#ifndef KHO_CLIENT_LIB_BASE_LABEL_H
#define KHO_CLIENT_LIB_BASE_LABEL_H

#include <string.h>

#include <internal/base/utf8.h>
#include <internal/proto/wire.h>

struct label {
    /* Only a secured cluster has an audit log, so only a client with a certificate sends labels.
     * This is equal in all calls on records of one client, because they share frames. */
    bool sent;
    bool refuses_objects; /* the call is an application's (object_access.h); this is not sent */
    uint32_t call;        /* the same in all requests of the call; 0 for repair and verification */
    uint8_t actor_len;
    char actor[KHO_ACTOR_MAX]; /* not terminated */
};

/* Returns the most bytes that a label adds to a frame, per entry. NULL is allowed. */
static inline uint32_t label_size(const struct label *label)
{
    return label != NULL && label->sent ? (uint32_t)WIRE_LABEL + label->actor_len : 0;
}

/* Returns true if the text may be an actor. NULL and the empty text name no actor, and are valid.
 */
static inline bool label_actor_valid(const char *text)
{
    const uint8_t *bytes = (const uint8_t *)text;
    size_t len = text != NULL ? strnlen(text, KHO_ACTOR_MAX + 1) : 0;
    return len == 0 || (len <= KHO_ACTOR_MAX && utf8_is_text(bytes, bytes + len));
}

#endif
