/* gateway_bugs.c: see gateway_bugs.h. */
#include "tests/mutation/gateway_bugs.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <kho/queue.h>

#include "client/tools/s3/listing/key_table.h"

/* It exceeds the lag of a feed's fence, within which the next round repeats a page's changes. */
enum { STORE_PAUSE_US = 500000 };

bool mutation_enabled(const char *name)
{
    const char *enabled = getenv("KHO_MUTATION");
    return enabled != NULL && strcmp(enabled, name) == 0;
}

bool mutation_cursor_before_page(struct key_table *table, const struct kho_completion *page)
{
    /* Without a change, the table would not store the cursor. */
    const struct kho_result nothing = {.key = "\xFF", .key_len = 1, .deleted = 1};
    bool stored = mutation_enabled("cursor_before_page") && key_table_filled(table) &&
                  key_table_update(table, &nothing) == 0 &&
                  key_table_commit(table, page->feed_cursor) == 0;
    if (page->count > 0)
        usleep(STORE_PAUSE_US);
    return stored;
}
