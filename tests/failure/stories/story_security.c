/* story_security.c: an admin changes a signed map while the client or the first node fails (see
 * cluster_rig.h). Repeating a change must complete it, and must not duplicate its entry. In a
 * second story, the failures hit the node's audit log, which must keep one chain. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"
#include "tests/sim/cluster/raw_conn.h"

#include <internal/proto/audit.h>

static const struct kho_security_change changes[] = {
    {.action = KHO_SECURITY_SIGN},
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
    options.level = KHO_SECURITY_ENFORCED;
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
    if (s->grant_count != 1 || s->revocation_count != 1)
        failure_violation("the map does not have each change exactly once");
    cluster_rig_end(t);
}

/* Reads the first node's audit log as an auditor. With `must`, it has to be one unbroken chain. */
static void audit_collect(struct cluster_rig *t, bool must)
{
    static struct fake_crypto auditor;
    struct raw raw;
    struct wire_header header = {.flags = KHO_FRAME_MORE};
    struct audit_header block = {0};
    uint8_t request[WIRE_AUDIT_REQUEST] = {1}, hash[CRYPTO_DIGEST_SIZE] = {0};
    const uint8_t *body;
    fake_crypto_init(&auditor, KHO_ROLE_AUDITOR, "auditor", 0);
    t->cluster->raw_crypto = &auditor.crypto;
    int rc = raw_open(&raw, &t->cluster->nodes[0], NULL, 0);
    t->cluster->raw_crypto = &t->cluster->admin.crypto;
    if (rc == 0)
        raw_send(&raw, WIRE_AUDIT, 0, 1, raw.hello.epoch, raw.hello.map_hash, request,
                 sizeof request);
    while (rc == 0 && (header.flags & KHO_FRAME_MORE) != 0) {
        rc = raw_receive(&raw, &header, &body);
        for (size_t at = WIRE_AUDIT_HEADER; rc == 0 && at + KHO_FRAME_HEADER < header.length;
             at += block.length)
            if (audit_header_decode(body + at, header.length - KHO_FRAME_HEADER - at, &block) !=
                    0 ||
                memcmp(block.previous, hash, sizeof hash) != 0 ||
                audit_block_verify(&auditor.crypto, body + at, &block, hash) != 0)
                failure_violation("the audit log's chain is broken");
    }
    if (must && (rc != 0 || header.status != 0 || block.sequence + 1 != kho_load64(body + 8)))
        failure_violation("cannot collect the audit log after the failure ended");
    raw_close(&raw);
}

void story_cluster_audit(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    struct cluster_rig *t = cluster_rig_begin(&options);
    uint32_t key = cluster_rig_put(t, "key", 100);
    cluster_run(t->cluster, SIM_S);
    failure_begin();
    for (int kill = 1; kill >= 0; kill--) {
        cluster_rig_restart_node(t, 0, kill, false);
        cluster_rig_read_one(t, key, false);
        audit_collect(t, false);
    }
    failure_end();
    cluster_rig_restart_node(t, 0, true, true);
    audit_collect(t, true);
    cluster_rig_end(t);
}
