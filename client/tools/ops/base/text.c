/* text.c: see text.h. */
#include "client/tools/ops/base/text.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include <internal/base/units.h>

#include "client/tools/ops/base/escape.h"

#include "client/tools/ops/base/memory.h"

const char *human_bytes(uint64_t bytes, struct small_text *text)
{
    return units_format_size(bytes, text->text);
}

const char *human_count(uint64_t count, struct small_text *text)
{
    return units_format_count(count, text->text);
}

const char *human_seconds(double seconds, struct small_text *text)
{
    return units_format_duration(seconds, text->text);
}

const char *version_text(struct kho_version version, struct small_text *text)
{
    snprintf(text->text, sizeof text->text, "%llu-%08x", (unsigned long long)version.counter,
             version.writer);
    return text->text;
}

bool version_parse(const char *text, struct kho_version *ret_version)
{
    uint64_t counter;
    uint8_t writer[4];
    if (!units_read_digits(&text, &counter) || counter == 0 || counter > INT64_MAX ||
        *text != '-' || !hex_decode(text + 1, writer, sizeof writer))
        return false;
    *ret_version = (struct kho_version){.counter = counter};
    for (size_t i = 0; i < sizeof writer; i++)
        ret_version->writer = ret_version->writer << 8 | writer[i];
    return true;
}

const char *version_time(struct kho_version version, struct small_text *text)
{
    return clock_time(version.counter >> 20, true, text);
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral" /* the callers' formats are checked */
const char *utc_time(uint64_t at_ms, const char *format, struct small_text *text)
{
    time_t seconds = (time_t)(at_ms / 1000);
    struct tm fields;
    if (gmtime_r(&seconds, &fields) == NULL ||
        strftime(text->text, sizeof text->text, format, &fields) == 0)
        snprintf(text->text, sizeof text->text, "?");
    return text->text;
}
#pragma GCC diagnostic pop

const char *clock_time(uint64_t at_ms, bool in_full, struct small_text *text)
{
    time_t seconds = (time_t)(at_ms / 1000);
    struct tm fields;
    if (localtime_r(&seconds, &fields) == NULL ||
        strftime(text->text, sizeof text->text, in_full ? "%Y-%m-%d %H:%M:%S" : "%H:%M", &fields) ==
            0)
        snprintf(text->text, sizeof text->text, "?");
    return text->text;
}

const char *zoned_time(uint64_t at_ms, struct small_text *text)
{
    time_t seconds = (time_t)(at_ms / 1000);
    struct tm fields;
    char fraction[8] = "", zone[8] = "";
    size_t len = strlen(clock_time(at_ms, true, text));
    if (at_ms % 1000 != 0)
        snprintf(fraction, sizeof fraction, ".%03u", (unsigned)(at_ms % 1000));
    if (localtime_r(&seconds, &fields) != NULL && strftime(zone, sizeof zone, "%z", &fields) != 0)
        snprintf(text->text + len, sizeof text->text - len, "%s %.3s:%s", fraction, zone, zone + 3);
    return text->text;
}

const char *period_text(uint32_t seconds, struct small_text *text)
{
    static const struct unit units[] = {
        {"y", YEAR_S}, {"d", DAY_S}, {"h", 3600}, {"min", 60}, {"s", 1}};
    const struct unit *unit = units;
    while (seconds % unit->factor != 0)
        unit++;
    snprintf(text->text, sizeof text->text, "%u%s", (unsigned)(seconds / unit->factor), unit->name);
    return text->text;
}

const char *period_words(uint64_t seconds, struct small_text *text)
{
    static const struct unit units[] = {
        {"year", YEAR_S}, {"day", DAY_S}, {"hour", 3600}, {"minute", 60}, {"second", 1}};
    const struct unit *unit = units;
    while (unit->factor > 1 && seconds < 2 * unit->factor)
        unit++;
    uint64_t count = (seconds + unit->factor / 2) / unit->factor;
    snprintf(text->text, sizeof text->text, "%llu %s%s", (unsigned long long)count, unit->name,
             plural(count));
    return text->text;
}

void name_list_add(char **list, const char *name)
{
    char *before = *list;
    *list = before != NULL ? ops_format("%s,%s", before, name) : ops_format("%s", name);
    free(before);
}

bool name_list_has(const char *list, const char *name)
{
    while (list != NULL && *list != '\0') {
        size_t len = strcspn(list, ",");
        if (len == strlen(name) && memcmp(list, name, len) == 0)
            return true;
        list += len + (list[len] == ',');
    }
    return false;
}
