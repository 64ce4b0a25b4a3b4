/* citizen_page.h: the result of a search as a page for the citizen whom it concerns. */
#ifndef KHO_CLIENT_TOOLS_CLI_AUDIT_CITIZEN_PAGE_H
#define KHO_CLIENT_TOOLS_CLI_AUDIT_CITIZEN_PAGE_H

#include "client/tools/cli/audit/words.h"
#include "client/tools/ops/audit/archive/search.h"

/* Prints an HTML page that needs no other file and runs no script. `key` is the key or the `group`
 * that was searched for. The page names the collections as they were given. It names no node, and
 * withholds the ids of cases. Call search_omit_holds() and then accesses_summarise() first. */
void citizen_page_print(const struct search *search, const char *key, bool group,
                        enum language language);

#endif
