/* time_text.c: see time_text.h. A text is first divided into its fields, which are then checked
 * against the calendar. strptime() is not used, because it accepts too much: a year of two digits,
 * the second 61, and the range "09:00-10:00" as a time with a zone. */
#include "client/tools/ops/base/time_text.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include <internal/base/quantities.h>

#include "client/tools/ops/base/text.h"

enum { OFFSET_MIN_S = -12 * HOUR_S, OFFSET_MAX_S = 14 * HOUR_S };

/* A time as it is written. */
struct written {
    struct tm fields;
    bool has_date, has_time_of_day, has_zone;
    int fraction_ms;
    int unit_ms;  /* the length of the last field of the time of day; at least 1 */
    int offset_s; /* how far the zone is ahead of UTC */
};

/* --- The fields ------------------------------------------------------------------------------- */

/* The functions of this section advance *at past what they have read. They return false if the text
 * has another form. */

static bool read_number(const char **at, int digits_min, int digits_max, int *ret_number)
{
    int digits = 0;
    for (*ret_number = 0; digits < digits_max && **at >= '0' && **at <= '9'; digits++)
        *ret_number = *ret_number * 10 + *(*at)++ - '0';
    return digits >= digits_min;
}

static bool read_word(const char **at, const char *word)
{
    bool matches = strncasecmp(*at, word, strlen(word)) == 0;
    if (matches)
        *at += strlen(word);
    return matches;
}

static bool read_date(const char **at, struct tm *fields)
{
    int year, month;
    if (!read_number(at, 4, 4, &year) || !read_word(at, "-") || !read_number(at, 1, 2, &month) ||
        !read_word(at, "-") || !read_number(at, 1, 2, &fields->tm_mday))
        return false;
    fields->tm_year = year - 1900;
    fields->tm_mon = month - 1;
    return true;
}

static bool read_time_of_day(const char **at, struct written *time)
{
    time->unit_ms = MINUTE_S * 1000;
    if (!read_number(at, 1, 2, &time->fields.tm_hour) || !read_word(at, ":") ||
        !read_number(at, 1, 2, &time->fields.tm_min))
        return false;
    if (!read_word(at, ":"))
        return true;

    time->unit_ms = 1000;
    if (!read_number(at, 1, 2, &time->fields.tm_sec))
        return false;
    if (!read_word(at, "."))
        return true;

    /* Each digit is worth a tenth of the previous one. Those below a millisecond do not count. */
    for (int digit; read_number(at, 1, 1, &digit);) {
        if (time->unit_ms == 1)
            continue;
        time->unit_ms /= 10;
        time->fraction_ms += digit * time->unit_ms;
    }
    return time->unit_ms < 1000;
}

static bool read_zone(const char **at, int *ret_offset_s)
{
    int hours, minutes = 0;
    if (read_word(at, "UTC") || read_word(at, "Z"))
        return true;

    bool west = read_word(at, "-");
    if ((!west && !read_word(at, "+")) || !read_number(at, 2, 2, &hours))
        return false;
    if ((read_word(at, ":") || **at != '\0') && (!read_number(at, 2, 2, &minutes) || minutes >= 60))
        return false;
    *ret_offset_s = (west ? -1 : 1) * (hours * HOUR_S + minutes * MINUTE_S);
    return true;
}

/* Divides a whole text into `time`, which is zeroed. Returns false if it is not a time. */
static bool split(const char *text, struct written *time)
{
    const char *at = text + strspn(text, " ");
    time->has_date = at[strspn(at, "0123456789")] == '-';
    if (time->has_date && !read_date(&at, &time->fields))
        return false;

    time->has_time_of_day = !time->has_date || read_word(&at, "T");
    at += strspn(at, " ");
    time->has_time_of_day |= *at >= '0' && *at <= '9';
    if (time->has_time_of_day && !read_time_of_day(&at, time))
        return false;

    /* "09:00-10:00" is more likely a range than a time in Hawaii. */
    if (!time->has_date && *at == '-')
        return false;

    at += strspn(at, " ");
    time->has_zone = *at != '\0';
    return !time->has_zone || (read_zone(&at, &time->offset_s) && *at == '\0');
}

/* --- The calendar ----------------------------------------------------------------------------- */

/* Returns what the clocks of the time's zone show at a moment. */
static struct tm fields_at(const struct written *time, time_t seconds)
{
    struct tm fields = {0};
    if (time->has_zone)
        gmtime_r(&(time_t){seconds + time->offset_s}, &fields);
    else
        localtime_r(&seconds, &fields);
    return fields;
}

/* Reverses fields_at(). A field beyond its range carries over into the next one. */
static time_t seconds_of(const struct written *time, struct tm fields)
{
    fields.tm_isdst = -1;
    return time->has_zone ? timegm(&fields) - time->offset_s : mktime(&fields);
}

/* Returns true if the clocks of the time's zone show all its written fields at a moment. */
static bool occurs_at(const struct written *time, time_t seconds)
{
    const struct tm shown = fields_at(time, seconds), *written = &time->fields;
    if (shown.tm_year != written->tm_year || shown.tm_mon != written->tm_mon ||
        shown.tm_mday != written->tm_mday)
        return false;
    return !time->has_time_of_day ||
           (shown.tm_hour == written->tm_hour && shown.tm_min == written->tm_min &&
            shown.tm_sec == written->tm_sec);
}

/* Returns true if the time also occurs near this moment. Clocks go back by up to two hours. */
static bool occurs_again(const struct written *time, time_t seconds)
{
    for (time_t shift_s = HOUR_S / 2; shift_s <= (time_t)2 * HOUR_S; shift_s *= 2)
        if (occurs_at(time, seconds - shift_s) || occurs_at(time, seconds + shift_s))
            return true;
    return false;
}

int time_text_parse(const char *text, enum default_zone zone, uint64_t now_ms,
                    struct time_span *ret_span)
{
    struct written time = {.has_date = false};
    if (!split(text, &time))
        return -EINVAL;
    if (time.offset_s < OFFSET_MIN_S || time.offset_s > OFFSET_MAX_S)
        return -ERANGE;
    time.has_zone |= zone == DEFAULT_ZONE_UTC;

    if (!time.has_date) {
        const struct tm today = fields_at(&time, (time_t)(now_ms / 1000));
        time.fields.tm_year = today.tm_year;
        time.fields.tm_mon = today.tm_mon;
        time.fields.tm_mday = today.tm_mday;
    }

    /* The conversion turns February 30 into March, and moves an hour that summer time skips. */
    time_t seconds = seconds_of(&time, time.fields);
    if (seconds < 0 || !occurs_at(&time, seconds))
        return -ERANGE;
    if (time.has_time_of_day && occurs_again(&time, seconds))
        return -ENOTUNIQ;

    /* A day may have 23 or 25 hours, so its end is found in the calendar too. */
    struct tm next_day = time.fields;
    next_day.tm_mday++;
    uint64_t first_ms = (uint64_t)seconds * 1000 + (uint64_t)time.fraction_ms;
    uint64_t end_ms = time.has_time_of_day ? first_ms + (uint64_t)time.unit_ms
                                           : (uint64_t)seconds_of(&time, next_day) * 1000;

    *ret_span = (struct time_span){.first_ms = first_ms,
                                   .last_ms = end_ms - 1,
                                   .has_date = time.has_date,
                                   .has_time_of_day = time.has_time_of_day};
    return 0;
}

const char *time_text_problem(int error)
{
    return error == -ENOTUNIQ
               ? "occurs twice, because summer time ends then; add its zone, such as +01:00"
               : "does not exist in the calendar; the order is year, month, day";
}

const char *time_with_age(uint64_t at_ms, uint64_t now_ms, struct time_text *text)
{
    struct small_text time, age;
    bool past = at_ms <= now_ms;
    uint64_t distance_ms = past ? now_ms - at_ms : at_ms - now_ms;
    snprintf(text->text, sizeof text->text, "%.40s (%.32s %s)", zoned_time(at_ms, &time),
             period_words(distance_ms / 1000, &age), past ? "ago" : "from now");
    return text->text;
}
