/* label.h: lets several clients appear as one call in the audit log (R13). */
#ifndef KHO_INTERNAL_API_LABEL_H
#define KHO_INTERNAL_API_LABEL_H

#include <kho/kho.h>

/* Sets the counter from which the client takes the ids of its calls. Clients with the same counter
 * give their next call the same id. The lanes of a scan need that, because one lane alone covers
 * too little of the collection for `kho audit who` to show it as a bulk read. */
KHO_API void kho_set_call_counter(struct kho *client, uint32_t counter);

#endif
