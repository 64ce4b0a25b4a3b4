/* result.c: fills in the result of a key op that is about to end. Nothing here can fail. */
#include "client/lib/kv/result.h"

#include "client/lib/kv/error_detail.h"
#include "client/lib/kv/state/proposer.h"
#include "client/lib/kv/state/run.h"
#include "client/lib/rpc/cause.h"

#include <internal/base/object_summary.h>
#include <internal/base/placeholder.h>

void result_set_version(struct key_op *key_op, struct version version)
{
    key_op->call->results[key_op->index].version =
        (struct kho_version){.counter = version.counter, .writer = version.writer};
}

void result_set_applied(struct key_op *key_op)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    const struct key_writer *writer = writer_of(key_op);
    const struct record *own = writer->own_saved ? &writer->own : &key_op->record;
    result->status = 0;
    result->outcome = KHO_APPLIED;
    result->value_len = own->raw_len;
    memcpy(result->hash, own->hash.bytes, sizeof result->hash);

    /* A placeholder reports its ballot. The promises can prove a condition on that, which spares
     * the following put a read. The sweep of objects raises only the origin, which such a put would
     * miss. */
    const bool is_placeholder = record_is_tombstone(own) && !writer->own_saved &&
                                record_origin(own).counter == PLACEHOLDER_COUNTER &&
                                !key_op->call->in_objects && !key_op->call->is_erasure;
    result_set_version(key_op,
                       is_placeholder ? own->version : run_version(key_op, record_origin(own)));
}

void result_set_not_applied(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = status;
    result->outcome = KHO_NOT_APPLIED;
    result->detail = key_op_detail(client, key_op, status);
}

void result_set_read(struct client *client, struct key_op *key_op, int status)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = status;

    /* A catch-up that fails leaves its write to the next repair. */
    if (status != 0 && key_op->call->is_catch_up && !key_op->call->is_erasure)
        result_count_abandoned(client, key_op);

    /* KHO_ENOTFOUND has a version too: that of the deletion, or zero if there is no tombstone. */
    if (status == 0 || status == KHO_ENOTFOUND)
        result_set_version(key_op, record_origin(&key_op->record));
    else
        result->detail = key_op_detail(client, key_op, status);

    if (status == 0) {
        result->value = key_op->call->verb == CLIENT_GET ? key_op->raw : NULL;
        result->expires_s = key_op->record.expires_s;
        result->value_len = key_op->record.raw_len;
        memcpy(result->hash, key_op->record.hash.bytes, 16);
    }

    /* A look-up returns the summary of an object's head in place of the value. */
    if (status == 0 && key_op_is_look_up(key_op)) {
        result->value_len = object_summary_len(key_op->raw, key_op->record.raw_len);
        result->value = result->value_len > 0 ? key_op->raw : NULL;
    }
}

void result_count_abandoned(struct client *client, const struct key_op *key_op)
{
    struct client_observations *observed = &client->observed;
    client->writes_abandoned++;
    observed->abandoned.count++;
    observed->lagging_node[0] = '\0';
    REPLICA_FOREACH (r, key_op) {
        if ((key_op->acks & replica_op_bit(r)) == 0 && r->session->endpoint != NULL)
            memcpy(observed->lagging_node, r->session->endpoint->name,
                   sizeof observed->lagging_node);
    }
}

int result_precise_status(const struct client *client, const struct key_op *key_op, int status)
{
    /* A refusal, such as that of an expired certificate, says more than a timeout. */
    if (!client_has_map(client) && (status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE)) {
        if (seeds_refusal(client) != 0)
            return seeds_refusal(client);
        bool overloaded = client->map_error == KHO_ECONNLIMIT || client->map_error == KHO_ENODEBUSY;
        return status == KHO_EDEADLINE && overloaded ? client->map_error : status;
    }
    if (status == KHO_ENOCOLLECTION && client_has_map(client) && nodes_refusal(client) != 0)
        return nodes_refusal(client); /* the client gets no new map, which may have the name */

    /* If a request is still queued because its node admits no connection, that explains the
     * timeout. */
    REPLICA_FOREACH (r, key_op)
        if (status == KHO_EDEADLINE && r->stage == REPLICA_OP_WAITING &&
            session_overloaded(r->session))
            return r->session->error;

    if (status != KHO_EUNAVAILABLE && status != KHO_EDAMAGED)
        return status;

    /* One denial is enough to explain the failure. Any other refusal explains it only if the
     * remaining replicas are too few for a quorum. */
    replica_mask_t accepted = 0;
    int refusal = status;
    REPLICA_FOREACH (r, key_op) {
        if (r->error == KHO_EDENIED)
            return KHO_EDENIED;
        if (r->error == KHO_EAUDIT)
            refusal = refusal_choose(KHO_EAUDIT, refusal);
        else if (session_refusal(r->session) != 0)
            refusal = refusal_choose(session_refusal(r->session), refusal);
        else
            accepted |= replica_op_bit(r);
    }
    return placements_have_quorum(key_op->placements, accepted) ? status : refusal;
}
