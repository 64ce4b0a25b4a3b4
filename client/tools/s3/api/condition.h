/* condition.h: evaluates the conditions and the range of a request, as RFC 9110 defines them in its
 * sections 13 and 14. All texts come from the client. */
#ifndef KHO_CLIENT_TOOLS_S3_API_CONDITION_H
#define KHO_CLIENT_TOOLS_S3_API_CONDITION_H

#include "client/lib/object/read.h"

enum { HTTP_DATE_SIZE = 40 };
/* Formats milliseconds since 1970 as "Sat, 31 Jan 2026 12:00:00 GMT", and returns `ret_text`. */
const char *http_date_format(uint64_t at_ms, char ret_text[HTTP_DATE_SIZE]);

/* The members are borrowed. A member that is NULL does not apply. */
struct condition {
    const char *match, *none_match;                /* "*", or a list of ETags */
    const char *modified_since, *unmodified_since; /* a malformed date does not apply */
    const char *size, *modified_at; /* S3's additions for deletes; a malformed one is false */
    /* Only record_condition() checks the following members. */
    struct kho_version version;  /* the version that a write must find, unless it is zero */
    uint32_t expired_s;          /* an expiry time in the past, which a write may only keep; or 0 */
    const struct object *source; /* a write must find its data, metadata and expiry; or NULL */
};

enum condition_result {
    CONDITION_TRUE,
    CONDITION_FALSE,
    CONDITION_UNMODIFIED, /* `none_match` or `modified_since` is false */
    CONDITION_ABSENT      /* the condition needs an object, and there is none */
};

/* Returns true if any member applies. */
bool condition_is_set(const struct condition *condition);
/* Returns false if a date would not apply, because it is malformed. */
bool condition_is_valid(const struct condition *condition);
#define CONDITION_DATE_RULE "A condition needs a date such as 'Sat, 31 Jan 2026 12:00:00 GMT'."
/* `current` is NULL if the object does not exist. */
enum condition_result condition_evaluate(const struct condition *condition,
                                         const struct object_info *current);
/* Returns true if the value of If-Range, which may be NULL, lets the range apply. */
bool condition_allows_range(const char *if_range, const struct object_info *current);

struct range {
    uint64_t offset, len;
};

enum range_result { RANGE_VALID, RANGE_MALFORMED, RANGE_UNSATISFIABLE };

/* Parses "bytes=FIRST-LAST", "bytes=FIRST-" or "bytes=-COUNT" for an object of `size` bytes. A list
 * of ranges counts as malformed. A range is cut at the object's end, and is never empty. If `exact`
 * is set, as for a copy, it must have the first form and lie within the object. */
enum range_result range_parse(const char *text, uint64_t size, bool exact, struct range *ret_range);

#endif
