/* text.h: formats sizes, counts, times and versions for people. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_TEXT_H
#define KHO_CLIENT_TOOLS_OPS_BASE_TEXT_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/kho.h>

#include <internal/base/quantities.h>

/* A buffer for a formatted number, duration or version. */
struct small_text {
    char text[48];
};
const char *human_bytes(uint64_t bytes, struct small_text *text); /* "12.3 MiB" */
const char *human_count(uint64_t count, struct small_text *text); /* "63,666" */

/* Returns the English plural suffix for `count` items: "" or "s". */
static inline const char *plural(uint64_t count)
{
    return count == 1 ? "" : "s";
}

const char *human_seconds(double seconds, struct small_text *text); /* "1 h 02 min", "3 d 04 h" */
/* Formats a version: "1789569971234567890-1a2b3c4d". */
const char *version_text(struct kho_version version, struct small_text *text);
/* Reverses version_text(). Returns false for any other text. */
bool version_parse(const char *text, struct kho_version *ret_version);
/* Formats the time of a write, according to the nodes' clocks: "2026-01-31 12:00:00". */
const char *version_time(struct kho_version version, struct small_text *text);
/* Formats milliseconds since 1970 as a local time: "12:00", or "2026-01-31 12:00:00". */
const char *clock_time(uint64_t at_ms, bool in_full, struct small_text *text);
/* Formats such a time with its zone, and any milliseconds: "2026-01-31 12:00:00 +07:00". */
const char *zoned_time(uint64_t at_ms, struct small_text *text);
/* Formats such a time in UTC with strftime(). The result is "?" if it does not fit. */
const char *utc_time(uint64_t at_ms, const char *format, struct small_text *text)
    __attribute__((format(strftime, 2, 0)));

enum { YEAR_S = DAY_S * 1461 / 4 };
/* Formats a duration exactly, in the largest unit that divides it: "90s", "36h", "5y". */
const char *period_text(uint32_t seconds, struct small_text *text);
/* Formats a rounded period with its unit spelled out: "6 minutes", "5 years". */
const char *period_words(uint64_t seconds, struct small_text *text);

/* Appends a name to the list "a,b". The list starts as NULL, and its owner frees it. */
void name_list_add(char **list, const char *name);
/* Returns true if such a list has the name. NULL is allowed as the list. */
bool name_list_has(const char *list, const char *name);

#endif
