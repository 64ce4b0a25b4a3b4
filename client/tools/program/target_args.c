/* target_args.c: see target_args.h. */
#include "client/tools/program/target_args.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>
#include <internal/base/units.h>
#include <internal/program/args.h>
#include <internal/program/logger.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/cluster/local_dir.h"

/* Returns true if ./kho-local holds a local cluster, and some seed is not one of its nodes. */
static bool differs_from_local(const char *seeds)
{
    struct address address;
    char *local = local_addresses(LOCAL_DIR, NULL);
    bool differs = false;
    for (struct address_list list = {.rest = seeds}; local != NULL && address_list_next(&list);)
        if (address_parse(list.item, list.len, &address) == NULL)
            differs |= !address_list_has(local, &address);
    free(local);
    return differs;
}

static int check_seeds(const struct args *args, const char *seeds, struct ops_error *error)
{
    char message[ADDRESS_MESSAGE_SIZE];
    const char *source = args_source(args, "cluster");
    if (!address_list_check(seeds, message, sizeof message)) {
        if (strpbrk(seeds, "," ADDRESS_SPACE) != NULL)
            return ops_fail(error, OPS_EUSAGE, "%s: %s (the list is '%s')", source, message, seeds);
        return ops_fail(error, OPS_EUSAGE, "%s: %s", source, message);
    }

    /* Do not guess: a login script may set KHO_CLUSTER while the user means the local cluster. */
    if (!args_given(args, "cluster") && differs_from_local(seeds))
        return ops_fail(error, OPS_EUSAGE,
                        "%s and ./" LOCAL_DIR
                        " name different clusters; choose one with --dir " LOCAL_DIR
                        " or --cluster %s, or leave this directory",
                        source, seeds);
    return 0;
}

/* Returns the addresses of the local cluster for the caller to free, or NULL on failure. */
static char *find_local(const struct args *args, const char *dir, struct ops_error *error)
{
    static bool reported;
    struct ops_error cause;
    char *local = local_addresses(dir, &cause);

    /* The user may not expect ./kho-local to override a configured cluster, so the process says so
     * once. */
    bool overrides_file = args->cluster_file != NULL && !args_flag(args, "dir");
    if (local == NULL && overrides_file)
        ops_fail(error, OPS_EUSAGE,
                 "./" LOCAL_DIR " overrides %s, but holds no local cluster; remove it, leave this "
                 "directory, or use --cluster HOST:PORT,...",
                 args->cluster_file);
    else if (local == NULL)
        ops_fail(error, OPS_EUSAGE,
                 "no cluster was given and %s holds no local cluster; use --cluster HOST:PORT,..., "
                 "set KHO_CLUSTER, write \"cluster = HOST:PORT,...\" in /etc/kho/kho.conf, or "
                 "start one with 'kho local up'",
                 dir);
    else if (overrides_file && !reported)
        fprintf(stderr, "kho: using the local cluster in ./" LOCAL_DIR ", not the one in %s\n",
                args->cluster_file);

    /* -EINVAL means that the directory has a description of a cluster, but an invalid one. */
    if (local == NULL && cause.status == -EINVAL)
        ops_detail(error, "%s", cause.message);
    reported = true;
    return local;
}

/* Lets the library check an option now, so that the error can say where the option was set. */
static int check_option(const struct args *args, const char *name, struct ops_error *error)
{
    struct kho_options *options = abort_if_null(kho_options_create());
    int rc = kho_options_set(options, name, args_text(args, name));
    if (rc != 0)
        rc = ops_fail(error, rc == -EINVAL ? OPS_EUSAGE : rc, "%s: %s", args_source(args, name),
                      kho_options_error(options));
    kho_options_destroy(options);
    return rc;
}

static int find_etcd(const struct args *args, struct target *target, struct ops_error *error)
{
    char url[ADDRESS_URL_SIZE];
    const char *text = args_text(args, "etcd");
    const char *source = text != NULL ? args_source(args, "etcd") : "KHO_ETCD";

    /* A local cluster's own etcd takes precedence over the environment. */
    if (text == NULL && (target->local_dir == NULL || local_etcd(target->local_dir) == NULL))
        text = getenv("KHO_ETCD");
    target->etcd.endpoints = text;
    if (text == NULL || *text == '\0')
        return 0;

    struct address_list list = {.rest = text, .item = text};
    const char *problem = address_list_count(text) == 0 ? "it is empty" : NULL;
    while (problem == NULL && address_list_next(&list))
        problem = address_parse_etcd(list.item, list.len, false, url);
    if (problem != NULL)
        return ops_fail(error, OPS_EUSAGE, "%s: invalid endpoint '%.*s': %s", source, (int)list.len,
                        list.item, problem);
    return 0;
}

/* Reads etcd's password from the first line of --etcd-password-file. The password is not an option
 * itself, because every user of the machine can read a command line. */
static int read_etcd_password(const struct args *args, struct target *target,
                              struct ops_error *error)
{
    char line[1024];
    const char *file = args_text(args, "etcd-password-file");
    if (file == NULL)
        return 0;

    const char *source = args_source(args, "etcd-password-file");
    FILE *in = fopen(file, "re");
    if (in == NULL)
        return ops_fail(error, OPS_EUSAGE, "%s %s: %s", source, file, strerror(errno));
    size_t len = fgets(line, sizeof line, in) != NULL ? strcspn(line, "\r\n") : 0;
    fclose(in);

    if (len == 0)
        return ops_fail(error, OPS_EUSAGE, "%s %s: its first line is empty", source, file);
    if (target->etcd.user == NULL)
        return ops_fail(error, OPS_EUSAGE, "%s requires --etcd-user", source);
    target->etcd.password = target->owned_password = abort_if_null(strndup(line, len));
    return 0;
}

/* Logs libkho's events about the certificate. The jobs report other events themselves. */
static void event_cb(struct kho *client, const struct kho_event *event, void *arg)
{
    (void)client, (void)arg;
    if (logger_started() && strncmp(event->code, "certificate_", strlen("certificate_")) == 0)
        logger_event(event->error != 0 ? LEVEL_ERROR : LEVEL_INFO, event->code, event->error, NULL,
                     "%s", event->message);
}

const char bulk_rate_help[] =
    "Bytes per second on the network, for all replicas together (default: unlimited).";

static int find_bulk_rate(const struct args *args, struct target *target, struct ops_error *error)
{
    const char *similar;
    const struct option_spec *spec = args_spec_find(args, "max-rate", &similar);
    if (spec == NULL)
        return 0;

    const char *rate = spec->help == bulk_rate_help ? args_text(args, "max-rate") : NULL;
    uint64_t bytes;
    target->bulk_rate = rate != NULL ? rate : "unlimited";
    if (strcmp(target->bulk_rate, "unlimited") == 0 ||
        (units_parse_size(rate, &bytes) && bytes >= 64 << 10))
        return 0;
    return ops_fail(error, OPS_EUSAGE, "%s takes a size of at least 64K, or 'unlimited', not '%s'",
                    args_source(args, "max-rate"), rate);
}

int target_from_args_at(const struct args *args, const char *seeds, const char *local_dir,
                        struct target *ret_target, struct ops_error *error)
{
    *ret_target = (struct target){
        .seeds = seeds,
        .local_dir = local_dir,
        .certs = args_text(args, "certs"),
        .purpose = args_text(args, "purpose"),
        .actor = args_text(args, "actor"),
        .etcd = {.user = args_text(args, "etcd-user"),
                 .ca = args_text(args, "etcd-ca"),
                 .cert = args_text(args, "etcd-cert"),
                 .key = args_text(args, "etcd-key")},
        .deadline_ms = CONNECT_DEADLINE_MS,
        .needs_all_nodes = args->command != NULL && args->command->needs_all_nodes,
        .on_event = event_cb,
    };

    /* The copy stores an error's message instead of printing it. */
    char problem[ARGS_ERROR_MAX];
    struct args quiet = *args;
    quiet.error = problem;
    uint64_t lanes = 0;
    if (!args_duration(&quiet, "deadline", &ret_target->deadline_ms) ||
        !args_number(&quiet, "lanes", 1, LANES_MAX, &lanes))
        return ops_fail(error, OPS_EUSAGE, "%s", problem);
    ret_target->lanes = (unsigned)lanes;

    int rc = check_option(args, "certs", error);
    if (rc == 0)
        rc = check_option(args, "purpose", error);
    if (rc == 0)
        rc = check_option(args, "actor", error);
    if (rc == 0)
        rc = find_bulk_rate(args, ret_target, error);
    if (rc == 0)
        rc = find_etcd(args, ret_target, error);
    return rc != 0 ? rc : read_etcd_password(args, ret_target, error);
}

int target_from_args(const struct args *args, struct target *ret_target, struct ops_error *error)
{
    const char *seeds = args_text(args, "cluster");
    const char *dir = args_flag(args, "dir") ? args_text(args, "dir") : LOCAL_DIR;
    int rc = target_from_args_at(args, seeds, seeds == NULL ? dir : NULL, ret_target, error);
    if (rc == 0 && seeds != NULL) {
        rc = check_seeds(args, seeds, error);
    } else if (rc == 0) {
        ret_target->seeds = ret_target->owned_seeds = find_local(args, dir, error);
        rc = ret_target->seeds != NULL ? 0 : OPS_EUSAGE;
    }
    if (rc != 0)
        target_fini(ret_target);
    return rc;
}

bool target_is_named(const struct args *args)
{
    return args_text(args, "cluster") != NULL || args_flag(args, "dir") ||
           !path_is_missing(LOCAL_DIR);
}

bool certs_are_auditors(const struct args *args)
{
    const char *certs = args_text(args, "certs");
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    return certs != NULL && credentials_read_principal(certs, &own, error) == 0 &&
           own.role == KHO_ROLE_AUDITOR;
}

int role_check(const struct args *args, const char *option, unsigned roles, struct ops_error *error)
{
    const char *certs = args_text(args, option);
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (certs == NULL || credentials_read_principal(certs, &own, problem) != 0 ||
        (roles & 1u << own.role) != 0)
        return 0;
    return ops_fail(
        error, KHO_EDENIED,
        "%s: '%s %s' needs the certificate of %s, but %s belongs to the %s %s; see 'kho "
        "help cert issue'",
        args_source(args, option), args->program->name, args->command->words,
        roles == ROLES_ADMIN ? "an admin" : "a monitor, an auditor or an admin", certs,
        kho_role_name(own.role), own.name);
}
