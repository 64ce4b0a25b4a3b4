/* release.c: describes this release. It has no features, because its formats are the first ones.
 * tests/upgrade links a replacement for this file, so it must define nothing else. */
#include <internal/base/release.h>

const struct release this_release = {.version = KHO_VERSION};
