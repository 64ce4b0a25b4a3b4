/* member.h: reads members of JSON objects. Each function accepts a NULL object, and returns its
 * default if the member is missing, is null or has another type. */
#ifndef KHO_CLIENT_CLI_UTIL_MEMBER_H
#define KHO_CLIENT_CLI_UTIL_MEMBER_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <jansson.h>

/* Returns true if the member exists and is not null. */
static inline bool member_known(const json_t *object, const char *name)
{
    const json_t *member = json_object_get(object, name);
    return member != NULL && !json_is_null(member);
}

/* The default is "". */
static inline const char *member_text(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));
    return text != NULL ? text : "";
}

static inline bool member_is(const json_t *object, const char *name, const char *text)
{
    return strcmp(member_text(object, name), text) == 0;
}

/* The default is 0. */
static inline uint64_t member_count(const json_t *object, const char *name)
{
    return (uint64_t)json_integer_value(json_object_get(object, name));
}

/* The default is 0. */
static inline double member_number(const json_t *object, const char *name)
{
    return json_number_value(json_object_get(object, name));
}

/* The default is false. */
static inline bool member_flag(const json_t *object, const char *name)
{
    return json_is_true(json_object_get(object, name));
}

static inline void member_set_count(json_t *object, const char *name, uint64_t count)
{
    json_object_set_new(object, name, json_integer((json_int_t)count));
}

/* Returns the first object of the array whose member `name` is `text`, or NULL. */
static inline json_t *member_find(const json_t *array, const char *name, const char *text)
{
    for (size_t i = 0; i < json_array_size(array); i++)
        if (member_is(json_array_get(array, i), name, text))
            return json_array_get(array, i);
    return NULL;
}

#endif
