/* release.h: the version of this program, and the features that it supports (feature.h). */
#ifndef KHO_INTERNAL_BASE_RELEASE_H
#define KHO_INTERNAL_BASE_RELEASE_H

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

/* The numbers of the features. They never change. */
enum {
    FEATURE_GRANTS = 1, /* the right `group`, and over 64 KiB of grants (proto/map_grants.h) */
    FEATURE_ARCHIVE = 2 /* compressed audit archives (client/ops/audit/archive/format.h) */
};

struct feature {
    const char *name, *summary;
    uint16_t required_of; /* FEATURE_*: who else must support it as soon as it is on */
};

struct release {
    const char *version;            /* "MAJOR.MINOR.PATCH", with numbers up to 255 */
    uint16_t feature_level;         /* it supports the features from 1 to this number */
    const struct feature *features; /* feature n has the index n - 1 */
};

extern const struct release this_release;

/* Returns a number that sorts like the version, and has one byte for each of its three parts. */
static inline uint32_t release_number(const char *version)
{
    uint32_t number = 0;
    for (int part = 0; part < 3; part++) {
        char *end;
        number = number << 8 | (uint8_t)strtoul(version, &end, 10);
        version = end + (*end == '.');
    }
    return number;
}

struct release_text {
    char text[12];
};
/* Writes the version that a release_number() stands for, and returns it. */
static inline const char *release_format(uint32_t number, struct release_text *ret)
{
    snprintf(ret->text, sizeof ret->text, "%u.%u.%u", number >> 16 & 255, number >> 8 & 255,
             number & 255);
    return ret->text;
}

#endif
