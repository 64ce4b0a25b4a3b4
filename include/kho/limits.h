/* limits.h: the limits on keys, values and batches. They are the same in every cluster. */
#ifndef KHO_LIMITS_H
#define KHO_LIMITS_H

/* The most bytes in a key. A longer key, or an empty one, causes KHO_EKEYSIZE. */
#define KHO_KEY_MAX 1024u
/* The most bytes in a value, before compression. A longer value causes KHO_EVALUESIZE. A value may
 * be empty. */
#define KHO_VALUE_MAX (16u << 20)
/* The most records in one call. A larger batch causes -EINVAL. */
#define KHO_BATCH_MAX 65536u
/* The most bytes in an actor (kho_set_actor). A longer one causes -EINVAL. */
#define KHO_ACTOR_MAX 255u
/* The most characters in the name of a node or a service. */
#define KHO_PRINCIPAL_NAME_MAX 32

#endif
