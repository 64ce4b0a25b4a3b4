/* encryption_check.h: checks that no nonce repeats, and that a stolen disk reveals no record. */
#ifndef KHO_TESTS_SIM_PRIVACY_ENCRYPTION_CHECK_H
#define KHO_TESTS_SIM_PRIVACY_ENCRYPTION_CHECK_H

#include "tests/sim/check/run_state.h"

void encryption_check_create(struct workload *workload);
void encryption_check_destroy(struct encryption_check *check);
/* Fails the run if any node has ever encrypted a text with the same key and nonce. */
void encryption_check_text(struct workload *workload, const struct cipher_text *text);
/* Searches every offset of the node's files for the keys, fingerprints, content hashes and values
 * of the workload, and for all master keys and data keys. Fails the run if it finds any. */
void encryption_check_image(struct workload *workload, const struct node *node);

#endif
