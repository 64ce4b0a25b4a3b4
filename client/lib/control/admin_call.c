/* admin_call.c: owns the timer, the cancellation and the release of admin calls (admin_call.h). */
#include "client/lib/control/admin_call.h"

#include "client/lib/rpc/cause.h"

static struct admin_call *admin_call_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct admin_call, call);
}

void admin_call_set_timer(struct client *client, struct admin_call *admin)
{
    uint64_t wake_ns = admin->change != NULL ? admin->change->wake_ns : CLIENT_NEVER;
    if (!admin->call.ended)
        call_timer_set(client, &admin->call, kho_min(admin->call.deadline_ns, wake_ns));
}

void admin_call_retry(struct client *client, struct admin_call *admin, uint64_t at_ns)
{
    KHO_ASSERT(!admin->call.ended);
    admin->waiting = true;
    call_timer_set(client, &admin->call, kho_min(at_ns, admin->call.deadline_ns));
}

void admin_call_end(struct client *client, struct admin_call *admin, int status, struct kho_now now)
{
    KHO_ASSERT(!admin->call.ended);
    if (admin->kind->finish != NULL)
        admin->kind->finish(client, admin, status, now);
    admin->kind->stop(client, admin);
    admin->waiting = false;
    call_end(client, &admin->call, status);
}

static void admin_call_wake(struct client *client, struct map_update *change)
{
    admin_call_set_timer(client, change->owner);
}

void admin_call_end_with_change(struct client *client, struct map_update *change, int status,
                                struct kho_now now)
{
    admin_call_end(client, change->owner, status, now);
}

void admin_call_prepare_change(struct admin_call *admin, struct map_update *change,
                               map_update_edit_fn edit, map_update_end_fn end)
{
    KHO_ASSERT(change->phase == MAP_UPDATE_IDLE && !admin->waiting && !admin->call.ended);
    admin->change = change;
    change->edit = edit;
    change->end = end;
    change->wake = admin_call_wake;
    change->owner = admin;
    change->deadline_ns = admin->call.deadline_ns;
    change->wake_ns = CLIENT_NEVER;
    change->lost_authority = -1;
}

static int admin_call_timeout_status(const struct client *client, struct admin_call *admin)
{
    int status = KHO_EDEADLINE;
    if (admin->deadline_status != 0)
        status = admin->deadline_status;
    else if (!client_has_map(client) && client->map_error != 0)
        status = client->map_error;
    return admin->kind->timeout_status != NULL ? admin->kind->timeout_status(admin, status)
                                               : status;
}

static void admin_call_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct admin_call *admin = admin_call_of(call);

    /* The call's timer also drives its map update, which may end the call. */
    if (admin->change != NULL)
        map_update_tick(client, admin->change, now);
    if (call->ended)
        return;

    if (now.mono_ns >= call->deadline_ns) {
        admin_call_end(client, admin, admin_call_timeout_status(client, admin), now);
        return;
    }

    /* Set the timer first, so that `start` can replace it. */
    admin_call_set_timer(client, admin);
    if (admin->waiting && client_has_map(client)) {
        admin->waiting = false;

        /* If the client's role rules the call out, it fails here. Otherwise it would report the
         * nodes that deny it as unreachable. */
        if (denial_certain(client, call->done.verb))
            admin_call_end(client, admin, KHO_EDENIED, now);
        else
            admin->kind->start(client, admin, now);
    }
}

static void admin_call_cancel(struct client *client, struct call *call, struct kho_now now)
{
    admin_call_end(client, admin_call_of(call), KHO_ECANCELED, now);
}

static void admin_call_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    struct admin_call *admin = admin_call_of(call);
    if (admin->kind->map_changed != NULL)
        admin->kind->map_changed(client, admin, now);
    if (admin->waiting)
        call_timer_set(client, call, now.mono_ns);
}

static void admin_call_release(struct client *client, struct call *call)
{
    struct admin_call *admin = admin_call_of(call);
    admin->kind->stop(client, admin);
    if (admin->kind->free_result != NULL)
        admin->kind->free_result(client, admin);
    client_release(client, admin);
}

static const struct call_kind admin_call_kind = {
    .timer = admin_call_timer,
    .cancel = admin_call_cancel,
    .map_changed = admin_call_map_changed,
    .release = admin_call_release,
};

static const struct call_kind older_map_call_kind = {
    .timer = admin_call_timer,
    .cancel = admin_call_cancel,
    .map_changed = admin_call_map_changed,
    .accepts_older_map = true,
    .release = admin_call_release,
};

int admin_call_submit(struct client *client, struct admin_call *admin,
                      const struct admin_kind *kind, enum client_verb verb, uint32_t deadline_ms,
                      void *context, struct kho_now now, kho_call_id *ret_call)
{
    KHO_ASSERT(kind->start != NULL && kind->stop != NULL);
    admin->kind = kind;
    admin->waiting = true;
    const struct call_kind *call_kind =
        kind->accepts_older_map ? &older_map_call_kind : &admin_call_kind;
    int rc =
        call_submit(client, &admin->call, call_kind, verb, deadline_ms, context, now, ret_call);
    if (rc == 0 && client_has_map(client))
        call_timer_set(client, &admin->call, now.mono_ns);
    return rc;
}
