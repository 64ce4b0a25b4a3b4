/* mirror.c: the command `kho mirror`. follow.c maintains the copy, and this file ends a mirror.
 *
 * A promotion turns the copy into an ordinary collection, and needs only the target cluster. It
 * becomes the holder of the mirror's state, applies the source's settings, and deletes the state.
 * A mirror that starts later finds a collection that it does not own, and refuses to write to it.
 *
 * Failure: the state is deleted last, so an interrupted promotion can be repeated. */
#include <errno.h>

#include <internal/base/base.h>
#include <internal/program/logger.h>

#include "client/cli/backup/backup.h"
#include "client/cli/health/health_store.h"
#include "client/cli/util/daemon_config.h"
#include "client/cli/util/print.h"
#include "client/ops/mirror/mirror.h"
#include "client/ops/mirror/mirror_state.h"

/* Deletes the mirror's report, which would otherwise show an ever growing lag. */
static int forget(struct remote *remote, const char *name)
{
    int rc = remote_report(remote, HEALTH_PREFIX_MIRROR, name, NULL, true);
    return rc == KHO_ENOCOLLECTION ? 0 : rc;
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
    if (rc == 0 && state->staging[0] != '\0' &&
        (rc = remote_drop(claim->target, state->staging)) == KHO_ENOCOLLECTION)
        rc = 0;
    if (rc == 0)
        rc = remote_enable_expiry(claim->target, claim->name, &state->settings);
    if (rc == 0)
        rc = forget(claim->target, claim->name);
    return rc == 0 ? mirror_claim_delete(claim) : rc;
}

static int run_promote(struct remote *remote, const char *name, bool json)
{
    struct mirror_claim claim;
    struct key_text holder;
    struct small_text time;
    mirror_claim_init(&claim, remote, name);
    int rc = promote(&claim);
    if (rc == -EBUSY)
        return report_error(rc, "cannot promote %s: its mirror is running (%s); stop it first",
                            name,
                            bytes_escape(claim.state.holder, strlen(claim.state.holder), &holder));
    if (rc == KHO_ENOCOLLECTION)
        return report_error(rc,
                            "cannot promote %s: this cluster has no complete mirror of it; check "
                            "that --cluster names the target, and that it is not promoted already",
                            name);
    if (rc != 0)
        return report_error(rc, "cannot promote %s: %s", name, kho_strerror(rc));
    if (json)
        print_json_result(json_pack("{s:s, s:I}", "collection", name, "copied_until_ms",
                                    (json_int_t)claim.state.copied_until_ms),
                          false);
    else
        printf("promoted %s; it has the source's writes up to %s\n", name,
               clock_time(claim.state.copied_until_ms, true, &time));
    return EXIT_OK;
}

static int run_forget(struct remote *remote, const char *name, bool json)
{
    int rc = forget(remote, name);
    if (rc != 0)
        return report_error(rc, "cannot forget the mirror of %s: %s", name, kho_strerror(rc));
    if (json)
        print_json_result(json_pack("{s:s}", "collection", name), false);
    return EXIT_OK;
}

static int run_with(const struct args *args, const char *name)
{
    bool promoting = args_flag(args, "promote"), json = args_flag(args, "json");
    struct remote remote;
    if (refuse_reserved_collection(name))
        return EXIT_USAGE;
    if (!collection_name_valid(name, strlen(name)))
        return report_error(KHO_ECOLLECTIONNAME, "%s: %s", name, kho_strerror(KHO_ECOLLECTIONNAME));
    if (args_flag(args, "to") + promoting + args_flag(args, "forget") != 1)
        return report_error(CLI_EUSAGE, "give exactly one of --to, --promote and --forget");
    /* A service with this option would replace a copy that was promoted while it was down. */
    if (args_flag(args, "take-over") && !args_flag(args, "once"))
        return report_error(CLI_EUSAGE, "--take-over requires --once");
    if (args_flag(args, "to"))
        return follow_run(args, name);
    if (promoting && !certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    int code = remote_open(&remote, args);
    if (code == EXIT_OK)
        code = promoting ? run_promote(&remote, name, json) : run_forget(&remote, name, json);
    remote_fini(&remote);
    return code;
}

static int mirror_run(const struct args *command_line)
{
    struct daemon_config config;
    int code = daemon_config_read(command_line, &config)
                   ? run_with(&config.args, command_line->words[0])
                   : EXIT_USAGE;
    daemon_config_fini(&config);
    return code;
}

static const struct option_spec mirror_options[] = {
    {"to", "ADDRESSES", "Seed nodes of the target cluster, as HOST:PORT,..."},
    {"to-certs", "DIR", "Certificate directory for the target (default: that of --certs)."},
    {"to-etcd", "URL,...", "The etcd that is the target's map authority, if it has one."},
    {"once", NULL, "Exit when the copy has every write from before this command."},
    {"take-over", NULL,
     "With --once: replace a collection in the target that is not this mirror's copy. That one is "
     "renamed to NAME.ID."},
    {"promote", NULL,
     "Run against the target: end the mirror, and make its copy an ordinary collection."},
    {"forget", NULL, "Run against the source: stop showing the lag of a mirror that has ended."},
    {"config", "FILE", "Read KHO_CLUSTER, KHO_ETCD and KHO_MIRROR (further options) from FILE."},
    LOG_LEVEL_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_mirror = {
    .words = "mirror",
    .arguments = "NAME",
    .summary = "Keep a copy of a collection in another cluster.",
    .details =
        "Copies a collection to the target cluster, and then follows its changes "
        "until SIGTERM. The copy gets the same name once it is complete, and its records keep "
        "their versions. Services may read the copy, but must not write to it before it is "
        "promoted.\n\n"
        "The mirror stores its position in the target, so it can be killed, and started again on "
        "any machine. It waits for a cluster that is down. It refuses to run beside another mirror "
        "of the collection, or to write to a collection that it did not create. 'kho status' shows "
        "its lag, which is the span of writes that a failover would lose.",
    .examples = "kho mirror people --to 10.1.0.1:7700,10.1.0.2:7700\n"
                "kho mirror people --promote --cluster 10.1.0.1:7700",
    .options = mirror_options,
    .words_min = 1,
    .words_max = 1,
    .run = mirror_run,
};
