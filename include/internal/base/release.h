/* release.h: which releases of kho work together.
 *
 * Releases with the same major and minor number form a *series*, and are interchangeable. A cluster
 * is upgraded nodes first, so each side checks in the HELLO only that its peer is not too old:
 * - A node serves the libraries of its own series and of the one before it.
 * - A library uses the nodes of its own series and of any later one that serves it.
 * A library may therefore rely on everything that the nodes of its series do. A node must keep
 * whatever the previous series uses, and nothing older. */
#ifndef KHO_INTERNAL_BASE_RELEASE_H
#define KHO_INTERNAL_BASE_RELEASE_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <kho/error.h>

/* Returns a number that sorts like the version "MAJOR.MINOR.PATCH", and has one byte for each of
 * its three parts. KHO_VERSION is the version of this program. */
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

/* Returns the series of a release_number(): its major and minor number. */
static inline uint16_t release_series(uint32_t number)
{
    return (uint16_t)(number >> 8);
}

#define SERIES_OWN release_series(release_number(KHO_VERSION))
enum { SERIES_PREVIOUS = 0x0006 };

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

/* Returns true if the error of a connection means that the node is too old or too new. */
static inline bool cause_is_release(int cause)
{
    return cause == KHO_EVERSION || cause == KHO_EFEATURE;
}

struct mismatch_text {
    char text[128];
};
/* Writes why this library and a node of `series` do not work together, with both releases and the
 * next step. The caller has named the node. The text has no semicolon, so it stays whole in a list
 * of peers. */
static inline const char *release_mismatch(uint16_t series, struct mismatch_text *ret)
{
    snprintf(ret->text, sizeof ret->text, "it runs kho %u.%u and this program runs %s, so %s",
             series >> 8, series & 255, KHO_VERSION,
             series < SERIES_OWN ? "upgrade the nodes first, with the tools of their release"
                                 : "upgrade this program");
    return ret->text;
}

#endif
