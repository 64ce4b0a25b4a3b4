/* superseded.h: the entries of a WRITE that stand for the earlier puts of a run (R8.12).
 *
 * In a WRITE without flags, up to SUPERSEDED_MAX entries of SUPERSEDED_SIZE zero bytes may precede
 * a record. No record begins like that, because a key is never empty. Each such entry is a put of
 * the record's key, which the record has superseded. It has no value, but has a label and a status
 * like any entry. Its version is that of the next entry, with a counter that is lower by 1.
 *
 * A node stores only the record. It logs each superseded put, and gives it the record's status. */
#ifndef KHO_INTERNAL_PROTO_SUPERSEDED_H
#define KHO_INTERNAL_PROTO_SUPERSEDED_H

#include <internal/proto/record.h>

enum {
    SUPERSEDED_SIZE = 8,
    /* A run then needs no larger step above its key's counter than a node always allows (R6). */
    SUPERSEDED_MAX = KHO_COUNTER_STEP - 1
};

/* Returns how many superseded puts the `len` bytes at `from` begin with. */
static inline uint32_t superseded_count(const uint8_t *from, size_t len)
{
    size_t at = 0;
    while (len - at >= SUPERSEDED_SIZE && kho_load64(from + at) == 0)
        at += SUPERSEDED_SIZE;
    return (uint32_t)(at / SUPERSEDED_SIZE);
}

/* Returns true if the record may supersede `count` puts. It must be the first proposal of a value,
 * and their versions must lie behind the first counter of its millisecond. */
static inline bool superseded_fit(const struct record *record, uint32_t count)
{
    return count <= SUPERSEDED_MAX && !record_is_tombstone(record) &&
           version_compare(record_origin(record), record->version) == 0 &&
           record->version.counter % version_counter_at(1) > count;
}

/* Returns a record that stands for the put which directly precedes `next`. It borrows the key. */
static inline struct record superseded_before(const struct record *next)
{
    return (struct record){.collection = next->collection,
                           .key = next->key,
                           .key_len = next->key_len,
                           .version = {next->version.counter - 1, next->version.writer}};
}

#endif
