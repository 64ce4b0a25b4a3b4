/* revocations.c: see revocations.h.
 *
 * Only a source with the target's CA gets its revocations copied. The keys of another CA do not
 * work in the target, and its admins must not be able to lock out the target's.
 *
 * Failure: no revocation can be undone, so nothing is copied unless all marks could be read. */
#include "client/tools/ops/mirror/revocations.h"

#include <time.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/policy/plan.h"
#include "client/tools/ops/policy/revocation.h"
#include "client/tools/ops/policy/withdrawal.h"

enum { RETRY_S = 10 };

int revocations_check_confined(struct mirror *mirror)
{
    const char *reader = target_certs(mirror->source.target),
               *writer = target_certs(mirror->target.target);
    char cause[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials;
    struct principal own;
    if (reader == NULL || writer == NULL)
        return 0;

    /* The certificate for the source comes with the CAs and the domain of that cluster. */
    int rc = credentials_load(reader, NULL, (uint64_t)time(NULL), &credentials, cause);
    if (rc != 0)
        return ops_fail(mirror->error, rc, "%s", cause);
    rc = credentials_read_issued(credentials, writer, &own, cause);
    credentials_unref(credentials);

    if (rc == KHO_ECERTISSUER || rc == KHO_ECERTNAME)
        return 0;
    if (rc != 0)
        return ops_fail(mirror->error, rc, "%s", cause);
    if (policy_revocation(&mirror->source.policy, own.fingerprint) != NULL)
        return 0;
    return ops_fail(
        mirror->error, OPS_EUSAGE,
        "the source accepts the key of the admin %s too, so a break-in on this machine could "
        "destroy both sites; give --to-certs a certificate of its own from 'kho cert issue admin "
        "mirror', and revoke that in the source with 'kho cert revoke'",
        own.name);
}

static int call_on_mark(struct remote *remote, int operation, const char *collection,
                        const uint8_t fingerprint[KHO_FINGERPRINT_SIZE])
{
    char key[CONFINED_KEY_SIZE];
    const struct kho_item item =
        reserved_item(confined_key(fingerprint, key), operation == KHO_OP_PUT ? "" : NULL);
    const struct kho_request request = {
        .operation = operation, .collection = collection, .items = &item, .count = 1};
    struct kho_completion completion = {0};
    int rc = remote_call(remote, request, &completion);
    kho_completions_release(&completion, 1);
    return rc;
}

int revocations_find_mark(struct remote *remote, const char *collection,
                          const uint8_t fingerprint[KHO_FINGERPRINT_SIZE])
{
    int rc = call_on_mark(remote, KHO_OP_GET, collection, fingerprint);
    return rc == 0 ? 1 : rc == KHO_ENOTFOUND || rc == KHO_ENOCOLLECTION ? 0 : rc;
}

/* Marks a key in the target, for other mirrors and for a restore. Returns 1 or an error. */
static int mark(struct mirror *mirror, const uint8_t *key)
{
    struct remote *target = &mirror->target.remote;
    int rc = remote_prepare(target, MIRROR_COLLECTION);
    if (rc == 0)
        rc = call_on_mark(target, KHO_OP_PUT, MIRROR_COLLECTION, key);
    return rc == 0 ? 1 : session_fail(mirror, &mirror->target, rc);
}

/* Returns 1 if either cluster marks the key as confined, 0 if not, or an error. */
static int is_marked(struct mirror *mirror, const uint8_t *key)
{
    struct side *source = &mirror->source, *target = &mirror->target;
    int rc = session_fail(mirror, target,
                          revocations_find_mark(&target->remote, MIRROR_COLLECTION, key));
    if (rc != 0)
        return rc;

    /* A restore of the source brings back its revocations, but not its marks. */
    rc = session_fail(mirror, source,
                      revocations_find_mark(&source->remote, HEALTH_COLLECTION, key));
    return rc > 0 ? mark(mirror, key) : rc;
}

int revocations_spare_stored(struct track *track)
{
    struct mirror *mirror = track->mirror;
    struct policy_source stored;
    struct kho_policy seen = {0};
    int rc = session_fail(mirror, &mirror->target, mirror_load_map(&track->claim, &stored));
    (void)policy_from_map(stored.bytes, stored.len, &seen); /* if it fails, `seen` stays empty */

    for (size_t i = 0; rc >= 0 && i < seen.revocation_count; i++) {
        const uint8_t *key = seen.revocations[i].fingerprint;
        if (policy_revocation(&mirror->target.policy, key) == NULL &&
            (rc = session_heartbeat(mirror)) == 0)
            rc = mark(mirror, key);
    }

    policy_fini(&seen);
    free((void *)stored.bytes);
    return rc < 0 ? rc : 0;
}

/* Adds the revocations that the target should have, but lacks, to `wanted`. */
static int find_missing(struct mirror *mirror, struct kho_policy *wanted)
{
    const struct kho_policy *source = &mirror->source.policy;
    char cause[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    int rc = credentials_read_principal(target_certs(mirror->target.target), &own, cause);
    if (rc != 0)
        return ops_fail(mirror->error, rc, "%s", cause);

    for (size_t i = 0; i < source->revocation_count; i++) {
        const struct kho_revocation *one = &source->revocations[i];
        const struct kho_revocation *known =
            policy_revocation(&mirror->target.policy, one->fingerprint);
        if (known != NULL && known->until_s >= one->until_s)
            continue;

        const bool is_own = memcmp(one->fingerprint, own.fingerprint, sizeof own.fingerprint) == 0;
        rc = session_heartbeat(mirror);
        if (rc == 0)
            rc = is_own ? mark(mirror, one->fingerprint) : is_marked(mirror, one->fingerprint);
        if (rc < 0)
            return rc;
        if (rc == 0)
            policy_add_revocations(wanted, one, 1);
    }
    return 0;
}

static int commit(struct mirror *mirror, const struct kho_policy *wanted)
{
    struct connection *target = session_target(mirror);
    int rc = policy_apply(target, wanted, POLICY_RECOVER, mirror->error);
    mirror->target.epoch = 0;
    if (rc != 0)
        return rc;

    /* The target's status shows such nodes, and its repair daemon gives them the map. */
    char *unreached = withdrawal_deliver(target);
    if (unreached != NULL)
        ops_incomplete(mirror->options->observer,
                       "warning: these nodes of the target accept revoked keys until the repair "
                       "daemon or 'kho repair' has reached them: %s",
                       unreached);
    free(unreached);
    return 0;
}

static int copy_missing(struct mirror *mirror)
{
    struct policy_source map = {.bytes = mirror->source.map, .len = mirror->source.map_len};
    struct kho_policy verified = {0}, wanted = {0};
    size_t chosen;
    int rc =
        policy_choose(mirror->target.remote.connection, &map, 1, &chosen, &verified, mirror->error);
    policy_fini(&verified);
    if (rc != 0 && rc != KHO_EUNSIGNED)
        return rc;

    /* A map has a signer only if the target's CA has verified it. */
    rc = map.signer.name[0] != '\0' ? find_missing(mirror, &wanted) : 0;
    if (rc == 0 && wanted.revocation_count > 0)
        rc = map.refusal == NULL ? commit(mirror, &wanted)
                                 : ops_fail(mirror->error, KHO_EUNSIGNED,
                                            "the target refuses the source's map: %s; run 'kho "
                                            "cluster sign' in the source",
                                            map.refusal);
    policy_fini(&wanted);
    return rc;
}

void revocations_copy(struct mirror *mirror)
{
    /* Until a track has its state, the clusters may yet turn out to be the wrong ones. */
    bool is_established = false;
    for (size_t i = 0; i < mirror->track_count; i++)
        is_established |= mirror->tracks[i]->holding;
    if (!is_established || mirror->stopped != 0 ||
        mirror->revocations_serial == mirror->source.policy_serial ||
        copy_now_s() < mirror->revocations_due_s)
        return;

    const int rc = mirror->source.policy.revocation_count > 0 ? copy_missing(mirror) : 0;
    if (rc != 0 && mirror->stopped == 0 && mirror->revocations_due_s == 0)
        ops_incomplete(mirror->options->observer,
                       "warning: the source's revocations were not copied: %s",
                       mirror->error->message);

    mirror->revocations_due_s = rc != 0 ? copy_now_s() + RETRY_S : 0;
    if (rc == 0)
        mirror->revocations_serial = mirror->source.policy_serial;
}
