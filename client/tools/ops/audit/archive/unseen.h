/* unseen.h: finds the collections that came and went between two maps of an archive. Only the
 * nodes' events describe those (proto/audit_collection.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_UNSEEN_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_UNSEEN_H

#include "client/tools/ops/audit/archive/search.h"

/* Adds those that may have existed in the search's period to its maps. That invalidates all
 * pointers to known collections. If an event may be unreadable, it sets `lacks_events`. */
void unseen_find(struct search *search);

#endif
