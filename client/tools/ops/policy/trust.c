/* trust.c: see trust.h.
 *
 * The verified maps start undecided. A map whose signer is revoked is refused. A map whose signer
 * no undecided map revokes is trusted, and its revocations count from then on. These steps repeat
 * until nothing changes. Dates play no part in this, because a forger chooses the date. */
#include "client/tools/ops/policy/trust.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/clock.h>
#include <internal/proto/map_signature.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/policy/policy.h"

/* How far a map's date may be ahead of this machine's clock. */
enum { CLOCK_SKEW_MS = 5 * 60 * 1000 };

struct candidate {
    struct policy_source *source;
    struct map map;
    bool undecided;
};

/* Checks a map by itself. `crypto` is NULL in an insecure cluster. Returns a refusal, or NULL. */
static const char *candidate_verify(struct candidate *candidate, const struct crypto *crypto)
{
    struct policy_source *source = candidate->source;
    struct map_judgement judgement = {0};
    *source = (struct policy_source){.bytes = source->bytes, .len = source->len};
    if (map_decode(source->bytes, source->len, &candidate->map) != 0)
        return "it is corrupt, or has another format";

    memcpy(source->cluster, candidate->map.cluster.bytes, sizeof source->cluster);
    source->epoch = candidate->map.epoch;
    source->signed_ms = candidate->map.changed_ms;

    int rc = crypto != NULL
                 ? map_may_follow(crypto, NULL, &candidate->map, MAP_NO_CLOCK, &judgement)
                 : 0;
    source->signer = judgement.signer;
    return rc == -ENOMEM ? abort_if_null(NULL) : judgement.reason;
}

static bool is_disputed(const struct candidate *candidates, size_t count,
                        const struct principal *signer)
{
    for (size_t i = 0; i < count; i++)
        if (candidates[i].undecided && map_is_revoked(&candidates[i].map, signer))
            return true;
    return false;
}

/* Decides what can be decided now, and adds the revocations of the trusted maps to `known`. Returns
 * true if it has decided any map. */
static bool decide(struct candidate *candidates, size_t count, struct kho_policy *known)
{
    bool progress = false;
    for (size_t i = 0; i < count; i++) {
        struct policy_source *source = candidates[i].source;
        const struct map_security *security = &candidates[i].map.security;
        bool revoked = policy_revocation(known, source->signer.fingerprint) != NULL;
        if (!candidates[i].undecided ||
            (!revoked && is_disputed(candidates, count, &source->signer)))
            continue;

        candidates[i].undecided = false;
        progress = true;
        source->refusal = revoked ? "its signer is revoked" : NULL;
        for (uint32_t r = 0; !revoked && r < security->revocation_count; r++) {
            struct kho_revocation revocation;
            map_revocation(security, r, &revocation);
            policy_add_revocations(known, &revocation, 1);
        }
    }
    return progress;
}

static void explain(const struct policy_source *source, struct ops_error *error)
{
    char key[2 * KHO_FINGERPRINT_SIZE + 1];
    struct small_text date;
    hex_encode(source->signer.fingerprint, KHO_FINGERPRINT_SIZE, key);
    ops_detail(error, "the policy of %s, by %s (key %.16s): %s",
               clock_time(source->signed_ms, true, &date),
               source->signer.name[0] != '\0' ? source->signer.name : "an unknown signer", key,
               source->refusal);
}

bool policy_is_newer(const struct policy_source *a, const struct policy_source *b)
{
    return b == NULL ||
           (a->signed_ms != b->signed_ms ? a->signed_ms > b->signed_ms : a->epoch > b->epoch);
}

/* Says why all candidates were refused. Another CA is the usual cause, and needs no attacker. */
static const char *cause_of_refusal(const struct candidate *candidates, size_t count)
{
    const char *unknown_ca = map_signature_refusal(KHO_ECERTISSUER);
    size_t foreign = 0;
    for (size_t i = 0; i < count; i++)
        foreign += strcmp(candidates[i].source->refusal, unknown_ca) == 0;

    return count > 0 && foreign == count
               ? "no policy can be verified, because all are signed under another CA than this "
                 "cluster's"
               : "there is no policy that a valid admin has signed";
}

static int choose_newest(const struct candidate *candidates, size_t count, size_t *ret_chosen,
                         struct ops_error *error)
{
    const struct policy_source *newest = NULL;
    bool disputed = false;
    for (size_t i = 0; i < count; i++) {
        struct policy_source *source = candidates[i].source;
        disputed |= candidates[i].undecided;

        /* A future date is refused, because it would win against every map that is signed until
         * then. */
        if (candidates[i].undecided)
            source->refusal = "another policy revokes its signer";
        else if (source->refusal == NULL && source->signed_ms > wall_clock_ms() + CLOCK_SKEW_MS)
            source->refusal = "its date is in the future; check this machine's clock";
        if (source->refusal != NULL || !policy_is_newer(source, newest))
            continue;
        newest = source;
        *ret_chosen = i;
    }
    if (newest != NULL && !disputed)
        return 0;

    ops_fail(
        error, KHO_EUNSIGNED, "%s",
        disputed
            ? "the signers of the policies revoke each other, so one policy is forged; revoke the "
              "stolen certificate in this cluster with 'kho cert revoke --force', and try again"
            : cause_of_refusal(candidates, count));

    /* In a dispute, only the maps that take part in it are listed. */
    for (size_t i = count; i-- > 0;)
        if (!disputed || candidates[i].undecided)
            explain(candidates[i].source, error);
    return KHO_EUNSIGNED;
}

int policy_choose(struct connection *connection, struct policy_source *sources, size_t count,
                  size_t *ret_chosen, struct kho_policy *ret_policy, struct ops_error *error)
{
    /* A policy that this release cannot read may be the newest one. */
    for (size_t i = 0; i < count; i++)
        if (kho_map_decode(sources[i].bytes, sources[i].len, &(struct kho_map){0}) == KHO_EFEATURE)
            return ops_fail(error, KHO_EFEATURE, "cannot read the policy: %s",
                            ops_strerror(KHO_EFEATURE));

    char cause[CREDENTIALS_ERROR_SIZE];
    struct credentials *cas = NULL;
    struct kho_map map = policy_map(connection);
    bool secured = rules_counts(&map).level != KHO_SECURITY_OFF;
    int rc = secured ? credentials_load_cas(target_certs(&connection->target), &cas, cause) : 0;
    if (rc != 0)
        return ops_fail(error, rc, "%s", cause);

    /* The extra element keeps calloc() from returning NULL if there are no sources. */
    struct candidate *candidates = abort_if_null(calloc(count + 1, sizeof *candidates));
    for (size_t i = 0; i < count; i++) {
        candidates[i].source = &sources[i];
        const char *refusal =
            candidate_verify(&candidates[i], secured ? credentials_crypto(cas) : NULL);
        sources[i].refusal = refusal;
        candidates[i].undecided = secured && refusal == NULL;
    }

    /* The cluster's own revocations count from the start. Each decision may allow further ones. */
    struct kho_policy known = policy_of_cluster(connection);
    while (decide(candidates, count, &known))
        continue;

    size_t chosen = 0;
    rc = choose_newest(candidates, count, &chosen, error);
    if (rc == 0) {
        rc = policy_from_map(sources[chosen].bytes, sources[chosen].len, ret_policy);
        KHO_ASSERT(rc == 0);

        /* The newest map may lack revocations that this cluster or another trusted map has. */
        policy_add_revocations(ret_policy, known.revocations, known.revocation_count);
        if (!secured)
            policy_remove_security(ret_policy);
        *ret_chosen = chosen;
    }

    policy_fini(&known);
    free(candidates);
    credentials_unref(cas);
    return rc;
}
