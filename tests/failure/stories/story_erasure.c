/* story_erasure.c: a client erases a group and advances its receipt while the client or the first
 * node fails (see cluster_rig.h). Repeating the calls must then lead to a complete receipt. */
#include "tests/failure/inject/failure.h"
#include "tests/failure/stories/cluster_rig.h"
#include "tests/failure/stories/stories.h"

/* Erases the group if there is no receipt yet, and otherwise advances the receipt. */
static void erase_step(struct cluster_rig *t, struct kho_receipt **receipt)
{
    const struct kho_item group = {.key = "42", .key_len = 2};
    const struct kho_erasure erasure = {"records", &group, 1,
                                        .flags = KHO_ERASE_GROUPS | KHO_ERASE_NOW};
    struct call_result a = {0};
    int rc = *receipt == NULL
                 ? submit_erase(&a, t->client, &erasure, 20000)
                 : submit_receipt_advance(&a, t->client, *receipt, KHO_ERASE_NOW, 20000);
    if (rc == 0 && call_result_wait(&a, t->client, 60 * SIM_S) && a.receipt != NULL) {
        free(*receipt);
        *receipt = a.receipt;
        a.receipt = NULL;
    }
    cluster_rig_wait(t, &a, rc, "an erasure");
}

void story_cluster_erasure(void)
{
    const struct kho_item item = {"42/name", 7, "An", 2, .token = NULL};
    struct kho_receipt *receipt = NULL;
    struct call_result a = {0};
    struct cluster_options options;
    cluster_options_init(&options);
    options.has_separator = true;
    options.level = KHO_SECURITY_ENFORCED;
    struct cluster_rig *t = cluster_rig_begin(&options);
    cluster_rig_put(t, "key", 100);
    cluster_rig_wait(t, &a, submit_records(&a, t->client, CLIENT_PUT, "records", &item, 1, 0),
                     "a write");
    failure_begin();
    erase_step(t, &receipt);
    erase_step(t, &receipt);
    failure_end();
    cluster_rig_restart_node(t, 0, true, true);
    for (int round = 0; round < 3; round++) {
        cluster_run(t->cluster, 5 * SIM_S);
        cluster_rig_repair(t);
        erase_step(t, &receipt);
    }
    if (receipt == NULL || receipt->state != KHO_RECEIPT_COMPLETE || receipt->key_count != 1)
        failure_violation("the receipt is not complete after the failure ended");
    free(receipt);
    cluster_rig_end(t);
}
