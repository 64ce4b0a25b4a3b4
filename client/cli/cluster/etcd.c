/* etcd.c: see etcd.h. The password stands in a file, of which the first line counts: on a command
 * line everybody on the machine could read it. */
#include "client/cli/cluster/etcd.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/address.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/local_dir.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

/* The first line of a file, or NULL, said to stderr. */
static const char *first_line(const char *file)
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
    say("--etcd-password-file %s: %s", file,
        error != 0 ? strerror(error) : "its first line is empty");
    return NULL;
}

/* Returns false, after saying why, if an endpoint is invalid. */
static bool check_endpoints(const char *text)
{
    char url[ADDRESS_URL_SIZE];
    struct address_list list = {.rest = text, .item = text};
    const char *problem = address_list_count(text) == 0 ? "it is empty" : NULL;
    while (problem == NULL && address_list_next(&list))
        problem = address_parse_etcd(list.item, list.len, false, url);
    if (problem != NULL)
        say("--etcd (or KHO_ETCD): invalid endpoint '%.*s': %s", (int)list.len, list.item, problem);
    return problem == NULL;
}

bool etcd_options(const struct args *args, const char *dir, struct kho_options *options)
{
    const char *file = args != NULL ? args_text(args, "etcd-password-file") : NULL;
    const char *etcd = args != NULL ? args_text(args, "etcd") : NULL;
    if (etcd == NULL && dir != NULL)
        etcd = local_etcd(dir);
    if (etcd == NULL)
        etcd = getenv("KHO_ETCD");
    options->etcd = etcd != NULL && *etcd != '\0' ? etcd : NULL;
    if (options->etcd != NULL && !check_endpoints(etcd))
        return false;
    if (args == NULL)
        return true;
    options->etcd_user = args_text(args, "etcd-user");
    options->etcd_ca = args_text(args, "etcd-ca");
    options->etcd_cert = args_text(args, "etcd-cert");
    options->etcd_key = args_text(args, "etcd-key");
    if (file != NULL)
        options->etcd_password = first_line(file);
    if (file != NULL && options->etcd_user == NULL)
        say("--etcd-password-file wants --etcd-user as well");
    return file == NULL || (options->etcd_password != NULL && options->etcd_user != NULL);
}

/* The library refuses every move if no etcd is named. If a node is the map authority already, a
 * move to `home` needs no etcd, so this returns its result instead of that refusal. */
static int move_without_etcd(const struct connection *connection, const char *home)
{
    struct kho_cluster_info info;
    if (kho_cluster(connection->client, &info) != 0 || info.in_etcd)
        return KHO_EETCD;
    if (connection->unconfirmed != 0)
        return connection->unconfirmed;
    if (!members_have(connection->client, home))
        return -ENOENT;
    return strcmp(info.home, home) == 0 ? 0 : KHO_ENOTHOME;
}

int etcd_move(struct connection *connection, const struct kho_cluster_move *move)
{
    struct waited_status waited = {.done = false};
    int rc = kho_cluster_move(connection->client, move, connection->deadline_ms, waited_status_cb,
                              &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_verdict(connection, waited.status);
    }
    if (rc == KHO_EETCD && move->home != NULL)
        rc = move_without_etcd(connection, move->home);
    if (rc == -ENOENT)
        say("the map has no node %s; 'kho status' shows the names", move->home);
    else if (rc == KHO_ENOTHOME)
        say("etcd doesn't decide in this cluster; 'kho node home %s' hands its home on",
            move->home);
    else if (rc == KHO_EUNAVAILABLE && move->home != NULL) {
        struct kho_cluster_info info = {0};
        if (kho_cluster(connection->client, &info) == 0 && !info.in_etcd)
            say("node %s is now the map authority, but a majority is unreachable; clients relay "
                "the map to "
                "them when they are back",
                info.home);
        else
            say("node %s doesn't answer: the decisions don't move", move->home);
    } else if (rc == -EINVAL && move->home != NULL)
        say("node %s can't decide changes while it joins or drains", move->home);
    else if (rc == KHO_EETCDMAP)
        say("%s; if that is for good, 'kho cluster move --force' goes on with the nodes' map",
            kho_strerror(rc));
    else if (rc != 0)
        say("the decisions don't move: %s", kho_strerror(rc));
    return rc;
}
