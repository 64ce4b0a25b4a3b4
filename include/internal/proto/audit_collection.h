/* audit_collection.h: the statement with which an audit log describes a collection (R13).
 *
 * A MAP event has it for each collection that is new in the map, or has another name, data set or
 * state than before, except for ledgers and drops. An auditor who never gets a map with that
 * collection can thus still search it. A program reads this text, so its wording must not change.
 */
#ifndef KHO_INTERNAL_PROTO_AUDIT_COLLECTION_H
#define KHO_INTERNAL_PROTO_AUDIT_COLLECTION_H

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <internal/proto/map.h>

struct audit_collection_text {
    char text[KHO_NAME_MAX + 128];
};

static inline const char *audit_collection_format(const struct map_collection *one,
                                                  struct audit_collection_text *text)
{
    snprintf(text->text, sizeof text->text,
             "collection '%s' has id %" PRIu32 ", data set %" PRIu64
             ", separator %u, objects %u, kind %u, state %u",
             one->former_name[0] != '\0' ? one->former_name : one->name, one->id, one->dataset,
             (unsigned)one->separator, (unsigned)one->objects, (unsigned)one->kind,
             (unsigned)one->state);
    return text->text;
}

/* Parses one statement. Returns false if it is another. Only the members that it names are set. */
static inline bool audit_collection_parse(const char *statement, struct map_collection *ret)
{
    struct map_collection one = {.id = 0};
    uint64_t numbers[6] = {0};
    int name_end = 0;
    if (sscanf(statement, "collection '%64[^']'%n", one.name, &name_end) != 1 || name_end == 0)
        return false;

    const char *at = statement + name_end;
    for (size_t i = 0; i < KHO_COUNT_OF(numbers); i++) {
        char *end;
        numbers[i] = strtoull(at + strcspn(at, "0123456789"), &end, 10);
        at = end;
    }
    one.id = (uint32_t)numbers[0];
    one.dataset = numbers[1];
    one.separator = (uint16_t)numbers[2];
    one.objects = numbers[3] != 0;
    one.kind = (uint8_t)numbers[4];
    one.state = (uint8_t)numbers[5];

    /* Writing it again checks the words, and the ranges of the numbers. */
    if (strcmp(statement, audit_collection_format(&one, &(struct audit_collection_text){{0}})) != 0)
        return false;
    *ret = one;
    return true;
}

#endif
