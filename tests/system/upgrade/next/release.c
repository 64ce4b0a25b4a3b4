/* release.c: the version and the features of the next release (next.h). */
#include <internal/base/feature.h>

#include "tests/system/upgrade/next/next.h"

static const struct feature features[] = {
    [NEXT_FORMATS - 1] = {"formats", "New files, requests and collections.", 0},
    [NEXT_RULES - 1] = {"rules", "New rights.", FEATURE_ADMINS | FEATURE_AUDITORS}};

const struct release this_release = {"99.0.1", KHO_COUNT_OF(features), features};
