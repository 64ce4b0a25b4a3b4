/* placeholder.h: a *placeholder* is a tombstone that lets the erasure of a group find a key that is
 * about to be written (R14.11). A delete with KHO_IF_NEWER stores it if the key has no version. */
#ifndef KHO_INTERNAL_BASE_PLACEHOLDER_H
#define KHO_INTERNAL_BASE_PLACEHOLDER_H

enum { PLACEHOLDER_COUNTER = 1 }; /* of its origin, which is below that of any other write */

#endif
