/* advice.c: see advice.h. */
#include "client/tools/cli/health/advice.h"

#include <libgen.h>
#include <stdlib.h>

#include "client/tools/cli/common/connect.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/pki/ca.h"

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

static char *quoted(const char *directory)
{
    return directory != NULL ? ops_format("%s", shell_path(directory).text) : NULL;
}

struct finding_reader advice_reader(const struct args *args, const struct target *target)
{
    struct cert_path ca, inventory;
    const char *certs = target_certs(target);
    return (struct finding_reader){.options = cluster_options_text(args),
                                   .certs = quoted(certs),
                                   .ca = certs != NULL && ca_find(certs, &ca) ? quoted(ca.text)
                                                                              : NULL,
                                   .inventory = quoted(find_inventory(args, &inventory))};
}
