/* erase_flags.h: the flags of kho_erase that only kho's own tools may set. */
#ifndef KHO_INTERNAL_API_ERASE_FLAGS_H
#define KHO_INTERNAL_API_ERASE_FLAGS_H

/* An admin repeats this cluster's own erasures, because an accepted loss may have brought their
 * values back. A condition from a gap in a record's lock then deletes that record (R20.10). */
enum { ERASE_AFTER_LOSS = 1 << 29 };

#endif
