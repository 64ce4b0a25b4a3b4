/* etcd.c: see etcd.h. The password is read from the first line of a file, because every user of the
 * machine can read a command line. */
#include "client/cli/cluster/etcd.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/cli/util/command.h"
#include "client/cli/util/print.h"
#include "client/ops/cluster/local_dir.h"

/* Returns the first line of a file, or NULL after printing an error. */
static const char *first_line(const char *file, const char *source)
{
    static char line[1024];
    FILE *in = fopen(file, "re");
    bool good = in != NULL && fgets(line, sizeof line, in) != NULL;
    int error = in == NULL ? errno : 0;
    if (in != NULL)
        fclose(in);
    line[strcspn(line, "\r\n")] = '\0';
    if (good && line[0] != '\0')
        return line;
    report_message("%s %s: %s", source, file,
                   error != 0 ? strerror(error) : "its first line is empty");
    return NULL;
}

/* Returns false, after saying why, if an endpoint is invalid. */
static bool check_endpoints(const char *text, const char *source)
{
    char url[ADDRESS_URL_SIZE];
    struct address_list list = {.rest = text, .item = text};
    const char *problem = address_list_count(text) == 0 ? "it is empty" : NULL;
    while (problem == NULL && address_list_next(&list))
        problem = address_parse_etcd(list.item, list.len, false, url);
    if (problem != NULL)
        report_message("%s: invalid endpoint '%.*s': %s", source, (int)list.len, list.item,
                       problem);
    return problem == NULL;
}

bool etcd_options(const struct args *args, const char *dir, struct kho_options *options)
{
    const char *file = args != NULL ? args_text(args, "etcd-password-file") : NULL;
    const char *etcd = args != NULL ? args_text(args, "etcd") : NULL;
    const char *source = etcd != NULL ? args_source(args, "etcd") : "KHO_ETCD";
    if (etcd == NULL && dir != NULL)
        etcd = local_etcd(dir);
    if (etcd == NULL)
        etcd = getenv("KHO_ETCD");
    if (etcd != NULL && *etcd != '\0') {
        if (!check_endpoints(etcd, source))
            return false;
        kho_options_set(options, "etcd", etcd);
    }
    if (args == NULL)
        return true;
    const char *user = args_text(args, "etcd-user");
    kho_options_set(options, "etcd_user", user);
    kho_options_set(options, "etcd_ca", args_text(args, "etcd-ca"));
    kho_options_set(options, "etcd_cert", args_text(args, "etcd-cert"));
    kho_options_set(options, "etcd_key", args_text(args, "etcd-key"));
    if (file == NULL)
        return true;
    const char *password = first_line(file, args_source(args, "etcd-password-file"));
    kho_options_set(options, "etcd_password", password);
    if (user == NULL)
        report_message("%s requires --etcd-user", args_source(args, "etcd-password-file"));
    return password != NULL && user != NULL;
}

bool etcd_options_check(const struct args *args, const char *dir)
{
    struct kho_options *options = abort_if_null(kho_options_create());
    bool valid = etcd_options(args, dir, options);
    kho_options_destroy(options);
    return valid;
}
