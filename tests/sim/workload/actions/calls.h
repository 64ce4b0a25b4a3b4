/* calls.h: the puts, gets and deletes that the clients issue. */
#ifndef KHO_SIM_CALLS_H
#define KHO_SIM_CALLS_H

#include "tests/sim/check/run_state.h"

/* The keys of the records, once a run. */
void workload_keys(struct workload *workload);
void workload_begin(struct workload *workload);
/* A call of a client has ended; the client thinks of the next one. */
void workload_call_over(struct workload *workload, uint32_t client);
/* The bytes of a value, `*ret_len` of them; owned by the caller. */
uint8_t *value_make(const struct workload *workload, uint64_t id, size_t *ret_len);
/* The id of a value that was read, after a comparison of all its bytes; 0 and a failed run if no
 * write ever wrote it. */
uint64_t value_check(struct workload *workload, const struct slot *slot, const uint8_t *bytes,
                     size_t len);
/* A client puts or deletes a key, which must succeed. */
void workload_put(struct workload *workload, struct client_end *end, const struct slot *slot,
                  bool del);
/* Puts each record once, with nothing wrong any more: all of them must succeed. */
void workload_put_all(struct workload *workload, struct client_end *end);
/* Adds what one record of a get told to the history op. */
void read_end(struct workload *workload, const struct slot *slot, size_t op,
              const struct kho_result *result, bool stat);

#endif
