/* fuzz_s3_condition.c: checks that a range with arbitrary text is rejected or lies within the
 * object, and that opposite conditions have opposite results.
 *
 * Input: the object's size (5 bytes), its time in seconds (4 bytes), and the text of a header. */
#include "tests/fuzz/lib/fuzz.h"

#include "client/tools/s3/api/condition.h"

static void check_range(const char *text, uint64_t size)
{
    struct range range, exact;
    enum range_result result = range_parse(text, size, false, &range);
    if (result == RANGE_VALID)
        KHO_ASSERT(range.len > 0 && range.offset < size && range.len <= size - range.offset);
    if (range_parse(text, size, true, &exact) == RANGE_VALID)
        KHO_ASSERT(result == RANGE_VALID && exact.offset == range.offset && exact.len == range.len);
}

static bool holds(struct condition condition, const struct object_info *info)
{
    return condition_evaluate(&condition, info) == CONDITION_TRUE;
}

static void check_conditions(const char *text, const struct object_info *info)
{
    char date[HTTP_DATE_SIZE];
    bool matches = holds((struct condition){.match = text}, info);
    bool same_time = holds((struct condition){.modified_at = text}, info);
    bool modified = holds((struct condition){.modified_since = text}, info);
    bool unmodified = holds((struct condition){.unmodified_since = text}, info);
    KHO_ASSERT(!matches || !holds((struct condition){.none_match = text}, info));
    KHO_ASSERT(!matches || strchr(text, '*') != NULL || strstr(text, "00000000") != NULL);
    KHO_ASSERT((modified || unmodified) && !(same_time && modified));
    KHO_ASSERT(!condition_allows_range(text, info) || matches || same_time);
    KHO_ASSERT(!holds((struct condition){.size = text}, info) ||
               strtoull(text, NULL, 10) == info->size);
    KHO_ASSERT(!holds((struct condition){.match = text}, NULL));
    KHO_ASSERT(holds((struct condition){.none_match = text}, NULL));
    KHO_ASSERT(
        holds((struct condition){.modified_at = http_date_format(info->time_ms, date)}, info));
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct fuzz_input in = {bytes, len};
    struct object_info info = {.size = fuzz_take(&in, 5)};
    info.time_ms = fuzz_take(&in, 4) * 1000 + 999;
    char *text = strndup((const char *)in.bytes, in.len);
    KHO_ASSERT(text != NULL);
    check_range(text, info.size);
    check_conditions(text, &info);
    free(text);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "bytes=0-99",
        "bytes=-18446744073709551615",
        "bytes=7-",
        "100",
        "Thu, 01 Jan 1970 00:00:00 GMT",
        "\"a\", W/\"00000000000000000000000000000000\", *",
    };
    if (n >= KHO_COUNT_OF(seeds) || 9 + strlen(seeds[n]) > max)
        return 0;
    memset(to, 0, 9);
    to[0] = 100;
    memcpy(to + 9, seeds[n], strlen(seeds[n]));
    return 9 + strlen(seeds[n]);
}
