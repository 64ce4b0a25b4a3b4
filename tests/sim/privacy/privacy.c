/* privacy.c: passes what the cluster's observer sees to the checks, and starts their actors. */
#include "tests/sim/privacy/privacy.h"

#include "tests/sim/privacy/audit_check.h"
#include "tests/sim/privacy/auditor.h"
#include "tests/sim/privacy/encryption_check.h"
#include "tests/sim/privacy/eraser.h"
#include "tests/sim/privacy/erasure_check.h"
#include "tests/sim/privacy/master_keys.h"

/* --- The observer ----------------------------------------------------------------------------- */

static void on_starting(void *arg, const struct node *node)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        audit_check_starting(w, node);
}

static void on_ending(void *arg, const struct node *node)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        audit_check_ending(w, node);
}

static void on_pausing(void *arg, const struct node *node)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        audit_check_pausing(w, node);
}

static void on_wiping(void *arg, const struct node *node)
{
    struct workload *w = arg;
    if (w->erasure != NULL)
        erasure_check_wiping(w, node);
}

static void on_accepted(void *arg, const struct node_shard *shard, int32_t conn,
                        const struct principal *peer, const struct wire_hello_client *hello)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        responses_accepted(audit_check_responses(w), shard, conn, peer, hello);
}

static void on_received(void *arg, const struct node_shard *shard, int32_t conn,
                        const uint8_t *bytes, size_t len)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        responses_received(audit_check_responses(w), shard, conn, bytes, len);
}

static void on_submitted(void *arg, const struct node_shard *shard, const struct op *op)
{
    struct workload *w = arg;
    if (w->erasure != NULL && op->kind == OP_WRITE)
        erasure_check_writing(w, shard, op);
    if (w->audit == NULL)
        return;
    audit_check_op(w, shard, op, false);
    if (op->kind == OP_SEND)
        responses_sent(audit_check_responses(w), shard, op->conn, op->data, op->len);
}

static void on_completed(void *arg, const struct node_shard *shard, const struct op *op)
{
    struct workload *w = arg;
    if (w->audit != NULL)
        audit_check_op(w, shard, op, true);
    if (w->auditor != NULL && op->owner == OP_OWNER_AUDIT && op->kind == OP_WRITE)
        auditor_notify(w, shard);
}

static void on_encrypting(void *arg, const struct cipher_text *text)
{
    struct workload *w = arg;
    encryption_check_text(w, text);
    if (w->erasure != NULL)
        erasure_check_encrypting(w, text);
}

void privacy_observe(struct workload *w, struct cluster_options *options)
{
    static const struct cluster_observer observer = {.starting = on_starting,
                                                     .ending = on_ending,
                                                     .pausing = on_pausing,
                                                     .wiping = on_wiping,
                                                     .accepted = on_accepted,
                                                     .received = on_received,
                                                     .submitted = on_submitted,
                                                     .completed = on_completed,
                                                     .encrypting = on_encrypting};
    options->observer = &observer;
    options->observer_arg = w;
    if (w->plan.security != RUN_SECURITY_OFF)
        encryption_check_create(w);
    if (w->plan.security != RUN_SECURITY_OFF)
        audit_check_create(w);
    if (options->has_persons)
        erasure_check_create(w);
    w->injectors[SIM_FAULT_wrong_key].enabled &= w->encryption != NULL;
    w->injectors[SIM_FAULT_new_key].enabled &= w->encryption != NULL;
    w->injectors[SIM_FAULT_auditor_away].enabled &= w->audit != NULL;
}

/* --- The course of a run ---------------------------------------------------------------------- */

void privacy_create(struct workload *w)
{
    if (w->encryption != NULL)
        master_keys_create(w);
    if (w->audit != NULL)
        auditor_create(w);
    if (w->erasure != NULL)
        eraser_create(w);
}

void privacy_destroy(struct workload *w)
{
    eraser_destroy(w->eraser);
    erasure_check_destroy(w->erasure);
    auditor_destroy(w->auditor);
    audit_check_destroy(w->audit);
    master_keys_destroy(w->master_keys);
    encryption_check_destroy(w->encryption);
}

void privacy_round_begin(struct workload *w)
{
    if (w->eraser != NULL)
        eraser_round_begin(w);
}

void privacy_inject(struct injector *injector)
{
    if (injector->fault == SIM_FAULT_wrong_key)
        inject_wrong_key(injector);
    else if (injector->fault == SIM_FAULT_new_key)
        inject_new_key(injector);
    else
        inject_auditor_away(injector);
}

void privacy_settle(struct workload *w)
{
    if (w->eraser != NULL)
        eraser_settle(w);
    if (w->auditor != NULL)
        auditor_catch_up(w, 0);
}

void privacy_round_end(struct workload *w)
{
    if (w->eraser != NULL)
        eraser_verdict(w);
    if (w->master_keys != NULL && !w->sim->failed)
        master_keys_verdict(w);
}

void privacy_run_end(struct workload *w)
{
    uint64_t until_ns = w->sim->now_ns;
    if (w->master_keys != NULL && w->plan.unsurvivable)
        master_keys_verdict(w);
    if (w->auditor == NULL)
        return;
    /* A disk that has failed is retried only after a while. */
    cluster_run(w->cluster, 5 * SIM_S);
    auditor_catch_up(w, until_ns);
    if (!w->sim->failed)
        audit_check_verdict(w);
}
