/* consent.c: see consent.h. */
#include "client/tools/ops/base/consent.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct small_text consent_option(const struct ops_observer *observer)
{
    struct small_text option = {};
    if (observer != nullptr && observer->listed != nullptr && *observer->listed != 0)
        snprintf(option.text, sizeof option.text, " --listed %016" PRIx64, *observer->listed);
    return option;
}

void consent_set_digest(const struct ops_observer *observer, uint64_t digest)
{
    if (observer != nullptr && observer->listed != nullptr)
        *observer->listed = digest;
}

int consent_check(const struct ops_observer *observer, const char *listed, struct ops_error *error)
{
    const struct small_text option = consent_option(observer);
    const char *digest = strrchr(option.text, ' ');
    if (digest == nullptr || (listed != nullptr && strstr(listed, digest + 1) != nullptr))
        return 0;

    return ops_fail(error, OPS_EUSAGE, "%s; check the keys above, and confirm them with%s",
                    listed == nullptr ? "the option decides only on keys that you have seen"
                                      : "the listed keys have changed since the refusal",
                    option.text);
}
