/* advice.c: see advice.h. A placeholder stays if its value cannot be found. */
#include "client/cli/health/advice.h"

#include <libgen.h>
#include <stdlib.h>

#include "client/cli/common/connect.h"
#include "client/ops/base/escape.h"
#include "client/ops/pki/ca.h"

struct user {
    char *options;
    const char *certs, *ca, *inventory_dir; /* each may be NULL */
};

/* Replaces the placeholder DIR at the end of `phrase`, if the command has that phrase. */
static void fill_directory(char **command, const char *phrase, const char *directory)
{
    const char *at = strstr(*command, phrase);
    if (at != NULL && directory != NULL)
        ops_splice(command, (size_t)(strstr(at, "DIR") - *command), strlen("DIR"),
                   shell_word(directory).text);
}

/* Advises a playbook, and returns true, if one does the work. */
static bool use_playbook(struct finding *finding, const char *inventory_dir)
{
    const char *code = finding->advice.code;
    bool replaces = strcmp(code, "start_or_replace") == 0 || strcmp(code, "read_only") == 0;
    /* The playbooks do not know the certificates of the agencies' services. */
    bool renews = strcmp(code, "renew_certificate") == 0 && finding->subject == SUBJECT_PRINCIPAL &&
                  finding->principal->who.role != KHO_ROLE_SERVICE;
    if (inventory_dir == NULL || !(replaces || renews))
        return false;
    free(finding->advice.command);
    finding->advice.command = ops_format(
        "cd %s && ansible-playbook /usr/share/kho/ansible/%s%s", shell_word(inventory_dir).text,
        replaces ? "replace-disk.yml -e node=" : "renew.yml", replaces ? finding->node->name : "");
    if (replaces)
        ops_splice(&finding->advice.text, strlen(finding->advice.text), 0,
                   " The playbook needs a blank disk in place of the dead one.");
    return true;
}

static void adapt(struct finding *finding, const struct user *user)
{
    char **command = &finding->advice.command;
    if (finding->advice.code == NULL || use_playbook(finding, user->inventory_dir))
        return;
    finding_add_options(finding, user->options);
    if (*command == NULL)
        return;
    fill_directory(command, "cert show DIR", user->certs);
    fill_directory(command, "--ca DIR", user->ca);
}

/* Returns the directory of the kho.conf that has selected the cluster, if the playbooks keep their
 * state there. Otherwise it returns NULL. */
static const char *find_inventory(const struct args *args, struct cert_path *path)
{
    if (args->cluster_file == NULL ||
        strstr(args_source(args, "cluster"), args->cluster_file) == NULL ||
        realpath(args->cluster_file, path->text) == NULL || strlen(path->text) > CERT_DIRECTORY_MAX)
        return NULL;
    const char *directory = dirname(path->text);
    return cert_file_exists(directory, "access.json") ? directory : NULL;
}

void advice_adapt(struct snapshot *snapshot, const struct args *args, const struct target *target)
{
    struct cert_path ca, inventory;
    const char *certs = target_certs(target);
    const struct user user = {.options = cluster_options_text(args),
                              .certs = certs,
                              .ca = certs != NULL && ca_find(certs, &ca) ? ca.text : NULL,
                              .inventory_dir = find_inventory(args, &inventory)};
    LIST_EACH (problem, snapshot->problems)
        adapt(problem, &user);
    LIST_EACH (warning, snapshot->warnings)
        adapt(warning, &user);
    adapt(&snapshot->rebalancing, &user);
    free(user.options);
}
