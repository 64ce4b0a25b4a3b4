/* zone_warning.c: see zone_warning.h. */
#include "client/tools/cli/cluster/zone_warning.h"

#include "client/tools/cli/output/print.h"

json_t *zone_warning_json(struct topology_warning warning)
{
    if (warning.code == NULL)
        return abort_if_null(json_array());
    return abort_if_null(json_pack("[{s:s, s:s?, s:s}]", "code", warning.code, "node",
                                   warning.node.name[0] != '\0' ? warning.node.name : NULL,
                                   "message", warning.message));
}

void zone_warning_report(struct topology_warning warning)
{
    if (warning.code != NULL)
        print_wrapped(stderr, 0, 2, "kho: warning: %s", warning.message);
}
