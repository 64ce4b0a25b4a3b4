/* next.h: an imaginary later release, with which tests/upgrade checks this one.
 *
 * It consists of the product's object files and this directory. The linker replaces release.c, and
 * diverts a few calls (--wrap), so the product needs no hooks. */
#ifndef KHO_TESTS_SYSTEM_UPGRADE_NEXT_NEXT_H
#define KHO_TESTS_SYSTEM_UPGRADE_NEXT_NEXT_H

enum {
    /* It changes the manifest, adds a body to PRINCIPALS, and makes the collections whose names
     * start with "next-" unusable for older clients. */
    NEXT_FORMATS = 1,
    NEXT_RULES /* It adds a right, and admins and auditors must support it. */
};
enum { NEXT_ERROR = -1999, NEXT_RIGHT = 0x80 };
#define NEXT_REQUEST "next"

#endif
