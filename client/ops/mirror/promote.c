/* promote.c: see promote.h.
 *
 * A promotion turns the copy into an ordinary collection, and needs only the target cluster. It
 * becomes the holder of the mirror's state, applies the source's settings, and deletes the state.
 * A mirror that starts later finds a collection that it does not own, and refuses to write to it.
 *
 * Failure: the state is deleted last, so an interrupted promotion can be repeated. */
#include "client/ops/mirror/promote.h"

#include <errno.h>

#include "client/ops/base/escape.h"
#include "client/ops/cluster/reserved.h"
#include "client/ops/mirror/mirror_state.h"

int mirror_forget(struct remote *remote, const char *name, struct ops_error *error)
{
    int rc = remote_report(remote, HEALTH_PREFIX_MIRROR, name, NULL, true);
    if (rc == 0 || rc == KHO_ENOCOLLECTION)
        return 0;
    return ops_fail(error, rc, "cannot forget the mirror of %s: %s", name,
                    remote_strerror(remote, rc));
}

/* Returns 0, KHO_ENOCOLLECTION if there is no complete copy, or an error of mirror_claim_load(). */
static int promote(struct mirror_claim *claim)
{
    struct mirror_state *state = &claim->state;
    struct kho_collection_info named;
    int rc = mirror_claim_load(claim);
    if (rc == 0)
        rc = remote_find(claim->target, claim->name, &named);
    if (rc != 0)
        return rc;
    if (!mirror_state_adopt(state, named.id) || state->copied_until_ms == 0)
        return KHO_ENOCOLLECTION;
    rc = mirror_claim_save(claim);
    if (rc == 0)
        rc = remote_drop(claim->target, state->staging);
    if (rc == 0)
        rc = remote_enable_expiry(claim->target, claim->name, &state->settings);
    if (rc == 0)
        rc = mirror_forget(claim->target, claim->name, NULL);
    return rc == 0 ? mirror_claim_delete(claim) : rc;
}

int mirror_promote(struct remote *target, const char *name, uint64_t *ret_copied_until_ms,
                   struct ops_error *error)
{
    struct mirror_claim claim;
    struct key_text holder;
    mirror_claim_init(&claim, target, name);
    int rc = promote(&claim);
    if (rc == -EBUSY)
        return ops_fail(error, rc, "cannot promote %s: its mirror is running (%s); stop it first",
                        name,
                        bytes_escape(claim.state.holder, strlen(claim.state.holder), &holder));
    if (rc == KHO_ENOCOLLECTION)
        return ops_fail(error, rc,
                        "cannot promote %s: this cluster has no complete mirror of it; check "
                        "that --cluster names the target, and that it is not promoted already",
                        name);
    if (rc != 0)
        return ops_fail(error, rc, "cannot promote %s: %s", name, remote_strerror(target, rc));
    *ret_copied_until_ms = claim.state.copied_until_ms;
    return 0;
}
