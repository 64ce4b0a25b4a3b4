/* release.c: describes this release and its features.
 * tests/upgrade links a replacement for this file, so it must define nothing else. */
#include <internal/base/release.h>

#include <internal/base/feature.h>

static const struct feature features[] = {
    [FEATURE_GRANTS - 1] = {"grants", "The right 'group', and more than 682 grants.", 0},
    [FEATURE_ARCHIVE - 1] = {"archive", "A compressed audit archive, and a faster collector.",
                             FEATURE_AUDITORS}};

const struct release this_release = {KHO_VERSION, KHO_COUNT_OF(features), features};
