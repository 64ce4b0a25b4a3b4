/* release.c: the next release (next.h) has the features of the present one, and two more. */
#define this_release present_release
#include <internal/base/feature.h>
#include <internal/base/release.c> /* NOLINT(bugprone-suspicious-include) */
#undef this_release

#include "tests/system/upgrade/next/next.h"

struct release this_release;

__attribute__((constructor)) static void release_extend(void)
{
    static struct feature all[256];
    this_release = (struct release){"99.0.1", (uint16_t)(present_release.feature_level + 2), all};
    KHO_ASSERT(this_release.feature_level <= KHO_COUNT_OF(all));
    for (unsigned i = 0; i < present_release.feature_level; i++)
        all[i] = present_release.features[i];
    all[NEXT_FORMATS - 1] = (struct feature){"formats", "New files, requests and collections.", 0};
    all[NEXT_RULES - 1] =
        (struct feature){"rules", "New rights.", FEATURE_ADMINS | FEATURE_AUDITORS};
}
