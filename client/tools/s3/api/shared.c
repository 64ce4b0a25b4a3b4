/* shared.c: see shared.h. */
#include "client/tools/s3/api/shared.h"

int api_refresh_map(struct kho_blocking *client, uint32_t deadline_ms)
{
    const struct kho_request request = {.operation = KHO_OP_COLLECTIONS,
                                        .deadline_ms = deadline_ms};
    return kho_blocking_call(client, &request, NULL);
}
