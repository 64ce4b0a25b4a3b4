/* time_text.h: reads the times that people write in options and files, and formats those that a
 * plan shows. It reads no clock.
 *
 * A time is a date, a time of day, or both: "2026-01-31", "14:05", "2026-01-31 14:05:00.250". A "T"
 * may replace the space, as in RFC 3339. A zone may follow: "UTC", "Z", "+07", "+0700" or "+07:00".
 * A time of day without a date means today in its own zone, whichever zone the machine has. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_TIME_TEXT_H
#define KHO_CLIENT_TOOLS_OPS_BASE_TIME_TEXT_H

#include <stdbool.h>
#include <stdint.h>

/* The zone of a time that names none. */
enum default_zone { DEFAULT_ZONE_LOCAL, DEFAULT_ZONE_UTC };

/* The day, the minute, the second or the fraction that a text names. */
struct time_span {
    uint64_t first_ms, last_ms; /* since 1970; both belong to the span */
    bool has_date, has_time_of_day;
};

/* Parses a time. `now_ms` determines which day is today. Returns 0, or:
 * - -EINVAL if the text has none of the forms above.
 * - -ERANGE if there is no such time since 1970, such as February 30, the zone +15:00 or an hour
 *   that summer time skips.
 * - -ENOTUNIQ for a local time that occurs twice, because summer time ends. */
int time_text_parse(const char *text, enum default_zone zone, uint64_t now_ms,
                    struct time_span *ret_span);
/* Describes -ERANGE or -ENOTUNIQ and its remedy, to complete a message that has named the text. */
const char *time_text_problem(int error);

/* Returns the time at which something ends that is valid "until" the span. A date includes its
 * whole day, whereas a time of day is the end itself. */
static inline uint64_t time_span_until_s(struct time_span span)
{
    return (span.has_time_of_day ? span.first_ms : span.last_ms + 1) / 1000;
}

struct time_text {
    char text[96];
};
/* Formats a time in the local zone, with its distance from `now_ms`, so that a wrong day or zone is
 * noticed: "2026-01-31 14:05:00 +07:00 (3 hours ago)". */
const char *time_with_age(uint64_t at_ms, uint64_t now_ms, struct time_text *text);

#endif
