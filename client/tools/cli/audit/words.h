/* words.h: describes accesses in English and in Vietnamese. */
#ifndef KHO_CLIENT_TOOLS_CLI_AUDIT_WORDS_H
#define KHO_CLIENT_TOOLS_CLI_AUDIT_WORDS_H

#include "client/tools/ops/audit/archive/access.h"

enum language { LANGUAGE_ENGLISH, LANGUAGE_VIETNAMESE, LANGUAGES };

/* Returns the stable name of a verb, for programs. */
const char *verb_code(enum verb verb);
const char *section_title(enum access_section section, enum language language);

/* Returns what an access has done, such as "read (2 records; 3 times)", for the caller to free.
 * `until` is the time of its end, which is stated only if the access has lasted 5 seconds. */
char *access_describe(const struct access *access, enum language language, const char *until);

#endif
