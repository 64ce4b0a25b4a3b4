/* source_check.c: see source_check.h. Each source is asked once, for all of its copies.
 *
 * The stored map is not verified here, because a source with another CA can be promoted too. */
#include "client/tools/ops/mirror/source_check.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/policy/other_site.h"

/* What the target knows of one source. */
struct source {
    const uint8_t *cluster;
    struct kho_policy policy; /* of the newest stored map; empty if there is none */
    char *seeds;              /* the addresses in that map, or NULL */
    uint64_t epoch;
};

static bool is_copy_of(const struct promotion_copy *copy, const uint8_t *cluster)
{
    return memcmp(copy->claim.state.source, cluster, sizeof copy->claim.state.source) == 0;
}

/* Reads the newest of the maps that are stored with the source's copies. */
static int source_load(struct source *source, const struct promotion *promotion,
                       struct ops_error *error)
{
    for (size_t i = 0; i < promotion->copy_count; i++) {
        const struct promotion_copy *copy = &promotion->copies[i];
        struct policy_source stored = {0};
        struct kho_policy policy = {0};
        struct kho_map map;
        if (!is_copy_of(copy, source->cluster))
            continue;

        int rc = mirror_load_map(&copy->claim, &stored);
        if (rc != 0)
            return mirror_claim_fail(&copy->claim, rc, error);

        if (stored.len > 0 && kho_map_decode(stored.bytes, stored.len, &map) == 0 &&
            map.epoch > source->epoch && policy_from_map(stored.bytes, stored.len, &policy) == 0) {
            policy_fini(&source->policy);
            free(source->seeds);
            *source = (struct source){source->cluster, policy, other_site_seeds(&map), map.epoch};
        }
        free((void *)stored.bytes);
    }
    return 0;
}

/* Replaces the stored policy with the one that the source has now. Returns 0, or why it cannot. */
static int source_ask(struct source *source, const struct connection *target,
                      struct ops_error *error)
{
    if (source->seeds == NULL)
        return ops_fail(error, KHO_EUNAVAILABLE, "the mirror has not stored its addresses");

    struct kho_policy present;
    const int rc = other_site_ask(target, source->cluster, source->seeds, &present, error);
    if (rc == 0) {
        policy_fini(&source->policy);
        source->policy = present;
    }
    return rc;
}

/* Returns the name of a copy whose original may take writes, or NULL. A collection that a stored
 * policy lacks may have returned since, so only a `current` policy can show it as dropped. */
static const char *find_in_service(const struct source *source, const struct promotion *promotion,
                                   bool current)
{
    for (size_t i = 0; i < promotion->copy_count; i++) {
        const struct promotion_copy *copy = &promotion->copies[i];
        const struct kho_collection_info *original =
            policy_current(&source->policy, copy->claim.dataset);
        const bool in_service = original == NULL
                                    ? !current
                                    : original->state == KHO_COLLECTION_LIVE && !original->fenced;
        if (in_service && is_copy_of(copy, source->cluster))
            return copy->name;
    }
    return NULL;
}

static void source_judge(struct source *source, struct promotion *promotion)
{
    const struct promotion_options *options = promotion->options;
    struct ops_error failure;
    const char *unsynced = find_in_service(source, promotion, false);
    const bool responds = source_ask(source, promotion->holder.target->connection, &failure) == 0;
    const char *name = responds ? find_in_service(source, promotion, true) : unsynced;
    for (size_t i = 0; i < promotion->copy_count; i++)
        if (is_copy_of(&promotion->copies[i], source->cluster))
            promotion->copies[i].source_is_lost = options->source_is_lost && !responds;

    if (name != NULL && responds) {
        ops_fail(&promotion->refusal, OPS_EUSAGE,
                 "the source is running and has not fenced %s, so both sites would take writes; "
                 "first run 'kho cluster fence --cluster %s' and 'kho mirror sync'",
                 name, shell_word(source->seeds).text);
        ops_detail(&promotion->refusal, "if it is too damaged to be fenced, stop all of its nodes, "
                                        "and add --accept-lost-source");
    } else if (name != NULL && !options->source_is_lost) {
        ops_fail(&promotion->refusal, OPS_EUSAGE,
                 "the source cannot be asked, and is not known to have fenced %s; if it works, run "
                 "'kho cluster fence' there and 'kho mirror sync', and if it is lost, add "
                 "--accept-lost-source",
                 name);
        ops_detail(&promotion->refusal, "%s", failure.message);
    } else if (name != NULL) {
        ops_warn(options->observer,
                 "warning: the source is not fenced; if it returns, run 'kho cluster fence' there "
                 "at once, or its further writes will be lost");
    } else if (unsynced != NULL) {
        /* An admin who calls the source lost has given up the writes within the lag. */
        (options->source_is_lost ? ops_warn : ops_incomplete)(
            options->observer,
            "warning: the mirror has not run since the source was fenced, so the copies may lack "
            "the last writes; only a 'kho mirror sync' before the promotion copies those");
    }
}

int source_check(struct promotion *promotion, struct ops_error *error)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && promotion->refusal.status == 0 && i < promotion->copy_count;
         i++) {
        struct source source = {.cluster = promotion->copies[i].claim.state.source};
        bool is_first = true;
        for (size_t k = 0; k < i; k++)
            is_first &= !is_copy_of(&promotion->copies[k], source.cluster);

        if (is_first && (rc = source_load(&source, promotion, error)) == 0)
            source_judge(&source, promotion);
        policy_fini(&source.policy);
        free(source.seeds);
    }
    return rc;
}
