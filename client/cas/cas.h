/* cas.h: the mode in which every write takes a ballot, and may have a condition (R8). */
#ifndef KHO_CLIENT_CAS_CAS_H
#define KHO_CLIENT_CAS_CAS_H

#include "client/kv/mode.h"

extern const struct kv_mode cas_mode;

/* Encodes the entry of a PREPARE request for one of the key op's replicas. */
void cas_prepare_encode(const struct key_op *key_op, uint8_t *to);

#endif
