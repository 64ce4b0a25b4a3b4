/* condition.c: see condition.h. */
#include "client/tools/s3/api/condition.h"

#include <time.h>

#include <internal/base/units.h>

#define HTTP_DATE_FORMAT "%a, %d %b %Y %H:%M:%S GMT"

const char *http_date_format(uint64_t at_ms, char ret_text[HTTP_DATE_SIZE])
{
    time_t seconds = (time_t)(at_ms / 1000);
    struct tm fields = {0};
    gmtime_r(&seconds, &fields);
    ret_text[strftime(ret_text, HTTP_DATE_SIZE, HTTP_DATE_FORMAT, &fields)] = '\0';
    return ret_text;
}

/* Gets the seconds by which the object is newer than the date. Returns false if `text` is NULL or
 * is not a date. */
static bool seconds_after(const struct object_info *current, const char *text, int64_t *ret_seconds)
{
    struct tm fields = {0};
    const char *end = text != NULL ? strptime(text, HTTP_DATE_FORMAT, &fields) : NULL;
    if (end == NULL || *end != '\0')
        return false;
    *ret_seconds = (int64_t)(current->time_ms / 1000) - timegm(&fields);
    return true;
}

/* Returns true if the list has "*" or the object's ETag. Many clients omit the quotes, and some add
 * them to "*". A weak ETag (W/"...") counts only if `weak` is set. */
static bool etag_listed(const char *list, const struct object_info *current, bool weak)
{
    char etag[OBJECT_ETAG_SIZE];
    size_t etag_len = strlen(object_etag(current, etag));
    while (*(list += strspn(list, ", \t")) != '\0') {
        const char *tag = list + (weak && strncmp(list, "W/", 2) == 0 ? 2 : 0);
        size_t len = strcspn(tag, ", \t");
        size_t quote = len >= 2 && tag[0] == '"' && tag[len - 1] == '"';
        if (kho_bytes_equal(tag + quote, len - 2 * quote, "*", 1) ||
            kho_bytes_equal(tag + quote, len - 2 * quote, etag, etag_len))
            return true;
        list = tag + len;
    }
    return false;
}

bool condition_is_set(const struct condition *c)
{
    return c->match != NULL || c->none_match != NULL || c->modified_since != NULL ||
           c->unmodified_since != NULL || c->size != NULL || c->modified_at != NULL ||
           c->version.counter != 0 || c->source != NULL;
}

bool condition_is_valid(const struct condition *c)
{
    const struct object_info any = {0};
    int64_t newer_s;
    return (c->modified_since == NULL || seconds_after(&any, c->modified_since, &newer_s)) &&
           (c->unmodified_since == NULL || seconds_after(&any, c->unmodified_since, &newer_s));
}

enum condition_result condition_evaluate(const struct condition *c,
                                         const struct object_info *current)
{
    /* An absent object fails each condition that needs a match, and meets all others. */
    if (current == NULL)
        return c->match != NULL || c->size != NULL || c->modified_at != NULL ? CONDITION_ABSENT
                                                                             : CONDITION_TRUE;

    int64_t newer_s;
    uint64_t size;
    const char *digits = c->size;
    if (digits != NULL &&
        !(units_read_digits(&digits, &size) && *digits == '\0' && size == current->size))
        return CONDITION_FALSE;
    if (c->modified_at != NULL &&
        !(seconds_after(current, c->modified_at, &newer_s) && newer_s == 0))
        return CONDITION_FALSE;

    /* An ETag is more exact than a date, so it replaces the date of its kind. */
    if (c->match != NULL ? !etag_listed(c->match, current, false)
                         : seconds_after(current, c->unmodified_since, &newer_s) && newer_s > 0)
        return CONDITION_FALSE;
    if (c->none_match != NULL ? etag_listed(c->none_match, current, true)
                              : seconds_after(current, c->modified_since, &newer_s) && newer_s <= 0)
        return CONDITION_UNMODIFIED;
    return CONDITION_TRUE;
}

bool condition_allows_range(const char *if_range, const struct object_info *current)
{
    int64_t newer_s;
    if (seconds_after(current, if_range, &newer_s))
        return newer_s == 0;
    return if_range == NULL || etag_listed(if_range, current, false);
}

/* Reads an optional number and then the character `end`. Returns false if either is malformed. */
static bool bound_read(const char **at, char end, bool *ret_present, uint64_t *ret_number)
{
    *ret_present = units_is_digit(**at);
    return (!*ret_present || units_read_digits(at, ret_number)) && *(*at)++ == end;
}

enum range_result range_parse(const char *text, uint64_t size, bool exact, struct range *ret_range)
{
    static const char unit[] = "bytes=";
    uint64_t first = 0, last = UINT64_MAX;
    bool has_first, has_last;
    if (strncasecmp(text, unit, strlen(unit)) != 0)
        return RANGE_MALFORMED;
    text += strlen(unit);

    if (!bound_read(&text, '-', &has_first, &first) || !bound_read(&text, '\0', &has_last, &last) ||
        has_first + has_last < (exact ? 2 : 1) || first > last)
        return RANGE_MALFORMED;

    /* In the form "bytes=-COUNT", the number counts from the object's end. */
    if (!has_first) {
        first = size - kho_min(size, last);
        last = UINT64_MAX;
    }

    if (first >= size || (exact && last >= size))
        return RANGE_UNSATISFIABLE;
    *ret_range = (struct range){first, kho_min(last, size - 1) - first + 1};
    return RANGE_VALID;
}
