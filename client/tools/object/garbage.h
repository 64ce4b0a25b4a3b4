/* garbage.h: the part of the sweep that decides which records of one name are garbage, and deletes
 * them. Only sweep.c uses it. */
#ifndef KHO_CLIENT_TOOLS_OBJECT_GARBAGE_H
#define KHO_CLIENT_TOOLS_OBJECT_GARBAGE_H

#include "client/tools/object/sweep.h"

/* A marker, a part record or a chunk that a listing has found. */
struct found {
    struct object_key_fields fields; /* its name points into `key` */
    struct kho_version version;
    size_t value_len, key_len;
    bool unused;        /* no upload can use it any more, as far as garbage_collect() has found */
    uint64_t unused_ms; /* when its upload's marker was deleted, or 0 if that is unknown */
    uint8_t key[];
};

/* The sweep of one collection. The pointers are borrowed. */
struct collector {
    struct object_store store;
    const struct sweep_options *options;
    struct sweep_result *result;
    const struct kho_feed_cursor *cursor; /* of the pass's feed, which has the nodes' time */
    /* Asks for another visit of the record's name at `due_ms`. If `abandoned` is set, all of the
     * record's upload is garbage already, and may be deleted from that time. */
    void (*postpone)(struct collector *collector, const struct found *record, uint64_t due_ms,
                     bool abandoned);
    /* Returns true if an earlier pass has found the upload abandoned, and its time has come. */
    bool (*is_overdue)(const struct collector *collector, const struct kho_id *upload);
};

/* Returns the time by which grace periods end. That is this machine's time, but at most a minute
 * after the nodes' time at the start of the pass, so one fast clock aborts no upload (R15.5). */
uint64_t garbage_time_ms(const struct collector *collector);

/* Sweeps `count` records of one name, which are sorted by key. They need not be all of its records.
 * Returns 0, KHO_EOBJECTHEAD or KHO_EOBJECTCHUNK if the object is broken, KHO_ECOLLECTIONGONE if
 * the collection must not be swept any more, or another error. */
int garbage_collect(struct collector *collector, struct found *const *records, size_t count);

#endif
