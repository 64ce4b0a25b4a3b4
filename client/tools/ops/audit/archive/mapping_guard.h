/* mapping_guard.h: lets a process survive a page of a mapped file that cannot be read.
 *
 * The kernel reports a bad sector or a truncation of such a file with SIGBUS. In a guarded mapping,
 * the page has zeros instead, and the failure is recorded. For that, the program must pass
 * mapping_guard_recover() to signals_recover_bus_errors().
 *
 * A mapping is identified by its start. Only the thread that has added it may read it, or pass it
 * to these functions. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_MAPPING_GUARD_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_MAPPING_GUARD_H

#include <stdbool.h>
#include <stddef.h>

enum { MAPPING_GUARDS_MAX = 8 }; /* per thread */

/* Guards a read-only mapping that is not empty. */
void mapping_guard_add(const void *start, size_t len);
/* Guards only the first `len` bytes from now on. The length 0 ends the guard. A mapping without a
 * guard is ignored. */
void mapping_guard_limit(const void *start, size_t len);
/* Returns true if the mapping has a guard, and one of its pages has been replaced. */
bool mapping_guard_has_failed(const void *start);

/* Replaces the page at `address` with zeros. Returns false if it has no guard, or if that fails. A
 * signal handler may call this. */
bool mapping_guard_recover(void *address);

#endif
