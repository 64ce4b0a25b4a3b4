/* next.h: an imaginary later release, with which tests/upgrade checks this one.
 *
 * It consists of the product's object files and this directory. The linker replaces release.c, and
 * diverts a few calls (--wrap), so the product needs no hooks. */
#ifndef KHO_TESTS_SYSTEM_UPGRADE_NEXT_NEXT_H
#define KHO_TESTS_SYSTEM_UPGRADE_NEXT_NEXT_H

/* This feature changes the manifest, adds a body to PRINCIPALS, and makes the collections whose
 * names start with "next-" unusable for older clients. Its number follows those of the real ones.
 */
#define NEXT_FORMATS ((uint16_t)(this_release.feature_level - 1))
/* This feature adds a right, and admins and auditors must support it. */
#define NEXT_RULES (this_release.feature_level)

enum { NEXT_ERROR = -1999, NEXT_RIGHT = 0x80 };
#define NEXT_REQUEST "next"

#endif
