/* units.h: parses and formats the counts, sizes and durations of all of kho's programs.
 *
 * The size and duration parsers accept everything that their formatters print. A parser returns
 * false, and leaves its output untouched, if the text is malformed or the value exceeds 64 bits. A
 * formatter writes to `ret_text`, which has UNITS_TEXT_SIZE bytes, and returns it. */
#ifndef KHO_INTERNAL_BASE_UNITS_H
#define KHO_INTERNAL_BASE_UNITS_H

#include <stdbool.h>
#include <stdckdint.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

enum { UNITS_TEXT_SIZE = 32 };

struct unit {
    const char *name; /* NULL ends a list of units. */
    uint64_t factor;
};

static inline bool units_is_digit(char c)
{
    return c >= '0' && c <= '9';
}

/* Reads one or more decimal digits and advances *at past them. */
static inline bool units_read_digits(const char **at, uint64_t *ret_number)
{
    uint64_t number = 0;
    if (!units_is_digit(**at))
        return false;
    for (; units_is_digit(**at); ++*at)
        if (ckd_mul(&number, number, 10) || ckd_add(&number, number, **at - '0'))
            return false;
    *ret_number = number;
    return true;
}

/* Returns true if a text starts like "1.825". That is a fraction in English, but a whole number in
 * Vietnamese and many other languages. UNITS_THOUSANDS_POINT completes a message that names it. */
static inline bool units_has_thousands_point(const char *text)
{
    size_t whole = strspn(text, "0123456789");
    return whole >= 1 && whole <= 3 && *text != '0' && text[whole] == '.' &&
           strspn(text + whole + 1, "0123456789") == 3;
}
#define UNITS_THOUSANDS_POINT                                                                      \
    "could have a decimal point or a point between thousands; write it without a point"

/* Reads a number, an optional space and one of `units`, and advances *at past them. The number may
 * have a fraction unless the unit's factor is 1. The result is the number times the factor, rounded
 * to an integer. `compare` matches unit names. */
static inline bool units_read_term(const char **at, const struct unit *units,
                                   int (*compare)(const char *, const char *, size_t),
                                   uint64_t *ret_value)
{
    uint64_t whole, value;
    double fraction = 0, weight = 1;
    if (units_has_thousands_point(*at) || !units_read_digits(at, &whole))
        return false;
    if (**at == '.' && units_is_digit((*at)[1]))
        for (++*at; units_is_digit(**at); ++*at)
            fraction += (**at - '0') * (weight /= 10);

    bool space = **at == ' ';
    *at += space;
    size_t len = strcspn(*at, " 0123456789");
    while (units->name != NULL && (strlen(units->name) != len || compare(units->name, *at, len)))
        units++;
    if (units->name == NULL || (space && len == 0) || (units->factor == 1 && weight < 1))
        return false;

    if (ckd_mul(&value, whole, units->factor) ||
        ckd_add(&value, value, (uint64_t)(fraction * (double)units->factor + 0.5)))
        return false;
    *at += len;
    *ret_value = value;
    return true;
}

/* Parses decimal digits, without a sign or separators. */
static inline bool units_parse_count(const char *text, uint64_t *ret_count)
{
    uint64_t count;
    if (!units_read_digits(&text, &count) || *text != '\0')
        return false;
    *ret_count = count;
    return true;
}

/* Parses "4096", "64K", "256MiB" or "1.5 GiB". Units are powers of 1,024, and may be in upper or
 * lower case. */
static inline bool units_parse_size(const char *text, uint64_t *ret_bytes)
{
    static const struct unit units[] = {{"", 1},           {"B", 1},
                                        {"K", 1ull << 10}, {"KiB", 1ull << 10},
                                        {"M", 1ull << 20}, {"MiB", 1ull << 20},
                                        {"G", 1ull << 30}, {"GiB", 1ull << 30},
                                        {"T", 1ull << 40}, {"TiB", 1ull << 40},
                                        {"P", 1ull << 50}, {"PiB", 1ull << 50},
                                        {NULL, 0}};
    uint64_t bytes;
    if (!units_read_term(&text, units, strncasecmp, &bytes) || *text != '\0')
        return false;
    *ret_bytes = bytes;
    return true;
}

/* Parses "500ms", "1.5s", "5m", "2h", "14d", "5y", or a sum such as "1 h 02 min". A unit is
 * required. A year has 365.25 days. */
static inline bool units_parse_duration(const char *text, uint64_t *ret_ms)
{
    static const struct unit units[] = {{"ms", 1},          {"s", 1000},    {"m", 60000},
                                        {"min", 60000},     {"h", 3600000}, {"d", 86400000},
                                        {"y", 31557600000}, {NULL, 0}};
    uint64_t ms = 0, term;
    for (;; text += *text == ' ') {
        if (!units_read_term(&text, units, strncmp, &term) || ckd_add(&ms, ms, term))
            return false;
        if (*text == '\0')
            break;
    }
    *ret_ms = ms;
    return true;
}

/* Returns true for a text such as "6m". It means minutes, but where long periods are usual, its
 * author may have meant months. UNITS_AMBIGUOUS_PERIOD completes a message that names the text. */
static inline bool units_is_ambiguous_period(const char *text)
{
    uint64_t ms;
    return units_parse_duration(text, &ms) && strcmp(text + strspn(text, "0123456789. "), "m") == 0;
}
#define UNITS_AMBIGUOUS_PERIOD                                                                     \
    "could mean minutes or months; write minutes like 6min, and months in days, like 183d"

/* Formats a count with thousands separators: "63,666". */
static inline const char *units_format_count(uint64_t count, char *ret_text)
{
    char plain[24], *to = ret_text;
    int len = snprintf(plain, sizeof plain, "%llu", (unsigned long long)count);
    for (int i = 0; i < len; i++) {
        if (i > 0 && (len - i) % 3 == 0)
            *to++ = ',';
        *to++ = plain[i];
    }
    *to = '\0';
    return ret_text;
}

/* Formats a rounded size: "512 B", "12.3 MiB", "256 MiB". */
static inline const char *units_format_size(uint64_t bytes, char *ret_text)
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB", "PiB"};
    double value = (double)bytes;
    size_t unit = 0;
    while (value >= 1024 && unit + 1 < sizeof units / sizeof units[0]) {
        value /= 1024;
        unit++;
    }
    snprintf(ret_text, UNITS_TEXT_SIZE, unit == 0 || value >= 99.95 ? "%.0f %s" : "%.1f %s", value,
             units[unit]);
    return ret_text;
}

/* Formats a rounded duration: "0.5 s", "42 s", "1 h 02 min", "3 d 04 h". */
static inline const char *units_format_duration(double seconds, char *ret_text)
{
    unsigned long whole = seconds > 0 ? (unsigned long)(seconds < 1e18 ? seconds : 1e18) : 0;
    if (whole < 60)
        snprintf(ret_text, UNITS_TEXT_SIZE, "%.*f s", seconds < 10 ? 1 : 0, seconds);
    else if (whole < 3600)
        snprintf(ret_text, UNITS_TEXT_SIZE, "%lu min %02lu s", whole / 60, whole % 60);
    else if (whole < 2ul * 86400)
        snprintf(ret_text, UNITS_TEXT_SIZE, "%lu h %02lu min", whole / 3600, whole / 60 % 60);
    else
        snprintf(ret_text, UNITS_TEXT_SIZE, "%lu d %02lu h", whole / 86400, whole / 3600 % 24);
    return ret_text;
}

#endif
