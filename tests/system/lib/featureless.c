/* featureless.c: replaces release.c, so that a program supports no feature. */
#include <internal/base/release.h>

const struct release this_release = {.version = "0.1.0"};
