/* object_call.h: writes or reads one object through kho/object.h, and describes the outcome like
 * that of a record. The workload can therefore choose and check objects as it does records. */
#ifndef KHO_BENCH_LOAD_OBJECT_CALL_H
#define KHO_BENCH_LOAD_OBJECT_CALL_H

#include <kho/blocking.h>

struct object_call {
    struct kho_blocking *client;
    const char *collection;
    uint32_t deadline_ms; /* of each request to the nodes */
    /* Its key has VALUE_KEY bytes, and is the object's name. Without a value, the call reads. */
    const struct kho_item *item;
    char *buffer; /* receives the object that is read */
    size_t capacity;
};

/* Makes the call. The result borrows the item's key and the buffer. An object that exceeds the
 * buffer has an empty value, which no check accepts. Objects show no version, so all results have
 * the same one, and a load must write each name only once. */
struct kho_result object_call_run(const struct object_call *call);

#endif
