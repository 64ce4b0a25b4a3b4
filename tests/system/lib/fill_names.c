/* fill_names.c: fills an insecure cluster's table of names with old, released holds.
 *
 *   system_fill_names SEEDS */
#include <errno.h>
#include <stdio.h>

#include "client/tools/ops/cluster/names.h"

int main(int argc, char **argv)
{
    static struct name_row rows[NAME_ROWS_MAX];
    if (argc != 2)
        return 2;
    for (size_t i = 0; i < NAME_ROWS_MAX; i++)
        rows[i] =
            (struct name_row){.hash = i + 1, .dataset = 1, .role = NAME_RELEASED, .added_s = 1};

    const struct target target = {.seeds = argv[1], .deadline_ms = 60000};
    struct connection *connection = NULL;
    struct ops_error error = {.status = 0};
    int rc = connection_create(&target, &connection, &error);
    if (rc == 0)
        rc = names_adopt(connection, rows, NAME_ROWS_MAX, &error);
    connection_close(connection);

    (void)fprintf(stderr, "%s\n", error.message);
    return rc == -EXFULL ? 0 : 1;
}
