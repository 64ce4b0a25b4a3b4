/* kho_conf.c: reads the files named kho.conf, and decides which source supplies each global option.
 *
 * A later file overrides an earlier one. A file that does not exist or is in an inaccessible
 * directory is skipped, unless KHO_CONFIG names it. Any other failure is an error, because a
 * command that ignored a file could use the wrong cluster. */
#include "client/tools/program/kho_conf.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <internal/program/config.h>

#include "client/tools/ops/cluster/local_dir.h"

#define SYSTEM_FILE       "/etc/kho/kho.conf"
#define UNREADABLE_REMEDY "make it readable, or name another file in KHO_CONFIG"

const struct option_spec args_globals[] = {
    {"cluster", "ADDRESSES",
     "Seed nodes, as HOST:PORT,... (default: KHO_CLUSTER, the local cluster or kho.conf)."},
    {"dir", "DIR", "Directory of the local cluster (default: ./kho-local)."},
    {"certs", "DIR",
     "Directory with cert.pem, key.pem and ca.pem (default: KHO_CERTS or kho.conf)."},
    {"purpose", "NAME", "Use only the grants with this purpose (default: all grants)."},
    {"actor", "TEXT", "The official and the case, for the audit log (default: KHO_ACTOR)."},
    {"deadline", "TIME",
     "Time limit of one operation, or of a stall in a bulk transfer (default: 10s)."},
    {"etcd", "URL,...", "The etcd that is the map authority (default: KHO_ETCD or kho.conf)."},
    {"etcd-user", "NAME", "User name for etcd."},
    {"etcd-password-file", "FILE", "File whose first line is that user's password."},
    {"etcd-ca", "FILE",
     "Trusted CA certificates for https endpoints, in PEM format (default: those of the system)."},
    {"etcd-cert", "FILE", "Client certificate for etcd, in PEM format."},
    {"etcd-key", "FILE", "Private key of that certificate, in PEM format."},
    {"json", NULL, "Print results and errors as JSON."},
    {"help", NULL, "Show the help of the command."},
    {NULL, NULL, NULL},
};

/* The settings that select the cluster, highest priority first. */
static const char *const cluster_choices[] = {"dir", "cluster", NULL};

/* The settings of all files. */
struct settings {
    struct args values;
    const struct args_default *choice; /* the setting that chooses the cluster, or NULL */
    char choice_path[PATH_MAX];        /* the file that sets `choice`; later files win */
};

/* Fails if the file that `args` has read sets both "cluster" and "dir". */
static bool check_one_cluster(const struct args *args)
{
    const struct args_default *dir = args_default(args, "dir");
    return dir == NULL || args_default(args, "cluster") == NULL ||
           args_fail(args, "%s contradicts the file's 'cluster'; keep only one of them",
                     dir->source);
}

/* Fails if --dir follows --cluster. --cluster has priority, so a user's --dir would not override
 * the production cluster that a wrapper script names. */
static bool check_dir_has_effect(const struct args *args)
{
    bool dir_is_last = false;
    for (size_t i = 0; i < args->given_count; i++)
        if (config_is_listed(cluster_choices, args->given[i].spec->name))
            dir_is_last = strcmp(args->given[i].spec->name, "dir") == 0;
    return !dir_is_last || !args_given(args, "cluster") ||
           args_fail(args, "--dir cannot override an earlier --cluster; give one of them");
}

/* Adds a file's options to `settings`, where they replace those of earlier files. */
static bool read_file(struct settings *settings, const char *path, bool required)
{
    static const struct command topic = {.words = "options"};
    const struct config_format format = {
        .section = "kho",
        /* A file may not set these, because they would change the output that scripts read. */
        .command_line_only = (const char *const[]){"json", "help", NULL},
        .paths_start_at_file = true,
        .remedy = required ? "correct KHO_CONFIG, or unset it" : UNREADABLE_REMEDY,
    };
    struct args *values = &settings->values;
    struct args file = {.program = values->program, .command = &topic, .error = values->error};

    /* Skip an optional file that cannot be found for any reason. For example, a service often has
     * no access to the $HOME that it has inherited. */
    if (!required && access(path, F_OK) != 0)
        return true;

    bool good = config_read(&file, path, &format) && check_one_cluster(&file);
    for (size_t i = 0; good && i < file.default_count; i++)
        good = args_set_default(values, file.defaults[i].name, file.defaults[i].text,
                                file.defaults[i].source);

    /* "cluster" and "dir" are alternatives, so the last file that has either one decides. */
    for (const char *const *name = cluster_choices; *name != NULL; name++) {
        if (args_flag(&file, *name)) {
            settings->choice = args_default(values, *name);
            snprintf(settings->choice_path, sizeof settings->choice_path, "%s", path);
            break;
        }
    }

    args_fini(&file);
    return good;
}

static bool read_files(struct settings *settings)
{
    const char *only = args_environment("KHO_CONFIG");
    if (only != NULL)
        return read_file(settings, only, true);

    /* The XDG Base Directory Specification says to ignore a relative path. */
    const char *base = args_environment("XDG_CONFIG_HOME"), *home = args_environment("HOME");
    char own[PATH_MAX] = "";
    if (base != NULL && *base == '/')
        snprintf(own, sizeof own, "%s/kho/kho.conf", base);
    else if (home != NULL)
        snprintf(own, sizeof own, "%s/.config/kho/kho.conf", home);

    /* An installation with a prefix other than /usr has its own directory for configuration. */
    return read_file(settings, SYSTEM_FILE, false) &&
           read_file(settings, KHO_INSTALLED_CONF, false) && read_file(settings, own, false);
}

/* Adds "cluster" or "dir" unless the command line has chosen the cluster. */
static bool choose_cluster(struct args *args, const struct args_default *choice,
                           bool is_local_command)
{
    const char *seeds = args_environment("KHO_CLUSTER");
    /* The command line also overrides the cluster in a job's own file. */
    const struct args_default *in_file = args_default(args, "cluster");
    if (in_file != NULL && args_given(args, "dir"))
        return args_set_default(args, "cluster", NULL, "--dir");
    if (args_flag(args, "cluster") || args_flag(args, "dir"))
        return true;
    if (seeds != NULL && !is_local_command)
        return args_add_default(args, "cluster", seeds, "KHO_CLUSTER");

    /* ./kho-local overrides the files even if its cluster is damaged or half created. The command
     * must then fail, and not continue on the cluster that the files name. */
    if (choice == NULL || access(LOCAL_DIR, F_OK) == 0)
        return true;
    if (is_local_command && strcmp(choice->name, "dir") != 0)
        return true;
    return args_add_default(args, choice->name, choice->text, choice->source);
}

/* Gives the options that the command line omits their values from the environment, or else the
 * files. */
static bool apply(struct args *args, const struct settings *settings)
{
    const struct args_default *choice = settings->choice;
    bool is_local_command = strncmp(args->command->words, "local ", 6) == 0;

    /* A job's own file has the priorities of the command line. */
    if (!check_one_cluster(args) || (!is_local_command && !check_dir_has_effect(args)) ||
        !choose_cluster(args, choice, is_local_command))
        return false;

    /* A local cluster has its own etcd and CA. It must not use those of another cluster. */
    bool is_local = is_local_command || (!args_flag(args, "cluster") &&
                                         (args_flag(args, "dir") || access(LOCAL_DIR, F_OK) == 0));
    if (!args_add_default(args, "etcd", is_local ? NULL : args_environment("KHO_ETCD"),
                          "KHO_ETCD") ||
        !args_add_default(args, "certs", args_environment("KHO_CERTS"), "KHO_CERTS") ||
        !args_add_default(args, "actor", args_environment("KHO_ACTOR"), "KHO_ACTOR"))
        return false;

    for (size_t i = 0; i < settings->values.default_count; i++) {
        const struct args_default *setting = &settings->values.defaults[i];
        const char *name = setting->name;

        /* The prefix also covers the options for etcd's user and certificates. choose_cluster() has
         * already handled `cluster_choices`. */
        bool of_cluster = strncmp(name, "etcd", 4) == 0 || strcmp(name, "certs") == 0;
        if (config_is_listed(cluster_choices, name) || (is_local && of_cluster))
            continue;
        if (!args_add_default(args, name, setting->text, setting->source))
            return false;
    }

    /* The messages name this file if ./kho-local overrides its cluster. */
    if (choice == NULL || strcmp(choice->name, "dir") == 0)
        return true;
    args->cluster_file = strdup(settings->choice_path);
    return args->cluster_file != NULL || args_fail(args, "out of memory");
}

bool config_load(struct args *args)
{
    struct settings settings = {.values = {.program = args->program, .error = args->error}};
    bool good = read_files(&settings) && apply(args, &settings);
    args_fini(&settings.values);
    return good;
}
