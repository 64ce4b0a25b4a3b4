/* story_security.c: an admin changes a signed map while the client or the first node fails (see
 * cluster_rig.h). Repeating a change must complete it, and must not duplicate its entry. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

static const struct kho_security_change changes[] = {
    {.action = KHO_SECURITY_SIGN, .level = KHO_SECURITY_ENFORCED},
    {.action = KHO_SECURITY_GRANT, .grant = {"tax", "audit", 1, KHO_RIGHT_READ, FAKE_FOREVER_S}},
    {.action = KHO_SECURITY_REVOKE, .revocation = {{1}, FAKE_FOREVER_S}},
};

/* Returns the status of the first change that fails, or 0. */
static int change_all(struct cluster_rig *t)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < KHO_COUNT_OF(changes); i++) {
        struct call_result a = {0};
        rc = cluster_rig_wait(t, &a, submit_security_change(&a, t->client, &changes[i], 20000),
                              "a security change");
    }
    return rc;
}

void story_cluster_security(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.certificates = true;
    options.level = KHO_SECURITY_PERMISSIVE;
    struct cluster_rig *t = cluster_rig_begin(&options);
    cluster_rig_put(t, "key", 100);
    failure_begin();
    change_all(t);
    failure_end();
    cluster_rig_restart_node(t, 0, true, true);
    cluster_run(t->cluster, 5 * SIM_S);
    int rc = change_all(t);
    if (rc != 0)
        failure_violation("cannot change the map after the failure ended: %d", rc);
    const struct map_security *s = &client_map(t->client->client)->security;
    if (s->level != KHO_SECURITY_ENFORCED || s->grant_count != 1 || s->revocation_count != 1)
        failure_violation("the map does not have each change exactly once");
    cluster_rig_end(t);
}
