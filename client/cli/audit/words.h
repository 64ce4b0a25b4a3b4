/* words.h: describes accesses in English and in Vietnamese. */
#ifndef KHO_CLIENT_CLI_AUDIT_WORDS_H
#define KHO_CLIENT_CLI_AUDIT_WORDS_H

#include "client/ops/audit/archive/access.h"

enum language { LANGUAGE_ENGLISH, LANGUAGE_VIETNAMESE, LANGUAGES };

/* Returns the stable name of a verb, for programs. */
const char *verb_code(enum verb verb);
const char *section_title(enum access_section section, enum language language);

/* Returns true if an access has lasted long enough for its end to be worth stating. */
static inline bool access_is_long(const struct access *access)
{
    return access->until_ms - access->time_ms >= 5000;
}
/* Returns what an access has done, such as "read (2 records; 3 times)", for the caller to free.
 * `until` is the time of its end, or NULL to leave that out. */
char *access_describe(const struct access *access, enum language language, const char *until);

#endif
