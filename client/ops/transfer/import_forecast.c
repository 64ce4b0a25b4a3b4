/* import_forecast.c: see import_forecast.h. It repeats the rules of client/doc/access.md with the
 * client's copy of the map. */
#include "client/ops/transfer/import_forecast.h"

#include <time.h>

#include <internal/security/credentials.h>

#include "client/ops/cluster/collection.h"
#include "client/ops/policy/policy.h"

/* Returns the client's rights on a collection that is in service. */
static uint32_t own_rights(const struct connection *connection,
                           const struct kho_collection_info *collection)
{
    const char *certs = target_certs(&connection->target), *purpose = connection->target.purpose;
    const struct kho_map map = policy_map(connection);
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (rules_counts(&map).level == KHO_SECURITY_OFF || certs == NULL ||
        credentials_read_principal(certs, &own, problem) != 0 || own.role == KHO_ROLE_ADMIN)
        return KHO_RIGHTS_ALL;

    /* Only a service has grants, and a quarantine leaves it none that lets it write. */
    if (own.role != KHO_ROLE_SERVICE || collection->quarantined)
        return 0;

    uint32_t rights = 0;
    for (uint32_t i = 0; i < rules_counts(&map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(&map, i, &grant);
        if (grant.collection == collection->id && strcmp(grant.service, own.name) == 0 &&
            grant.until_s > (uint64_t)time(NULL) &&
            (purpose == NULL || strcmp(grant.purpose, purpose) == 0))
            rights |= grant.rights;
    }
    return rights;
}

void import_forecast_init(struct import_forecast *forecast, struct connection *connection,
                          const char *collection)
{
    /* A seed's map may lack the latest grant. If the collection has gone, the stats report that. */
    connection_refresh(connection);
    const struct kho_collection_info *settings = connection_collection(connection, collection);
    *forecast = (struct import_forecast){.may_write = false};
    if (settings == NULL)
        return;

    uint32_t rights = own_rights(connection, settings);
    forecast->may_write = (rights & KHO_RIGHT_WRITE) != 0;
    forecast->takes_expiry = settings->expiry;
    forecast->quota_bytes = settings->quota_bytes;

    /* Without the right, the measurement would only add a denial to the audit log. */
    if (forecast->quota_bytes != 0 && (rights & KHO_RIGHT_LIST) != 0)
        forecast->used_bytes = collection_measure(connection, collection).bytes;
}

int import_forecast_put(struct import_forecast *forecast, const struct slot *slot)
{
    if (slot->expires_s != 0 && !forecast->takes_expiry)
        return KHO_ENOEXPIRY;
    if (!forecast->may_write)
        return KHO_EDENIED;
    if (forecast->quota_bytes != 0 && forecast->used_bytes >= forecast->quota_bytes)
        return KHO_EQUOTA;

    /* An earlier row of a repeated key has been counted in its place. */
    if (!slot->repeats) {
        forecast->used_bytes += BATCH_RECORD_OVERHEAD_BYTES + slot->value_len;
        forecast->used_bytes -= kho_min(slot->found_bytes, forecast->used_bytes);
    }
    return 0;
}
