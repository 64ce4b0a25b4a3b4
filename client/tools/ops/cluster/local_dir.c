/* local_dir.c: the directory of a local cluster: its description file, its lock and its ports.
 *
 * The description is written to a temporary file and then renamed. local_create() accepts only a
 * missing or empty directory, so it never touches other files.
 *
 * A port looks free from the time at which a command picks it until its process listens. The
 * command therefore *claims* the port for that time, so that no other command picks it too. */
#include "client/tools/ops/cluster/local_dir.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <internal/api/admin.h>
#include <internal/base/base.h>

#include "client/tools/ops/base/atomic_file.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"

const char *local_path(const struct local *local, const struct local_node *node, const char *file,
                       char *path)
{
    int len = snprintf(path, PATH_MAX, "%s/%s%s%s", local->dir, node != NULL ? node->name : "",
                       node != NULL ? "/" : "", file);
    if (len < 0 || len >= PATH_MAX)
        path[0] = '\0'; /* The path is too long. An empty one makes its later use fail. */
    return path;
}

const struct local_node *local_find(const struct local *local, const char *name)
{
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    for (size_t i = local_processes(local, all); i-- > 0;)
        if (strcmp(all[i]->name, name) == 0)
            return all[i];
    return NULL;
}

bool local_is_client(const struct local *local, const struct local_node *node)
{
    return node == &local->monitor || node == &local->gateway;
}

/* Returns the rest of the line if it starts with `word` and a space, else NULL. */
static const char *text_after(const char *line, const char *word)
{
    size_t len = strlen(word);
    return strncmp(line, word, len) == 0 && line[len] == ' ' ? line + len + 1 : NULL;
}

static bool copy_text(char *to, size_t size, const char *text)
{
    return text != NULL && *text != '\0' && (size_t)snprintf(to, size, "%s", text) < size;
}

/* Parses a node's name and port, such as "a 7701". */
static bool parse_node(struct local *local, const char *text)
{
    struct local_node *node = &local->nodes[local->count];
    size_t len = strcspn(text, " ");
    if (local->count == LOCAL_NODES_MAX || len == 0 || len >= sizeof node->name ||
        text[len] == '\0')
        return false;

    char *rest;
    unsigned long port = strtoul(text + len + 1, &rest, 10);
    if (*rest != '\0' || port == 0 || port > 65535)
        return false;

    memcpy(node->name, text, len);
    node->name[len] = '\0';
    node->port = (uint16_t)port;
    local->count++;
    return true;
}

static bool parse_shards(struct local *local, const char *text)
{
    char *rest;
    unsigned long shards = strtoul(text, &rest, 10);
    if (rest == text || *rest != '\0' || shards == 0 || shards > LOCAL_SHARDS_MAX)
        return false;
    local->shards = (unsigned)shards;
    return true;
}

/* Parses etcd's client and peer ports, such as "7704 7705". */
static bool parse_etcd(struct local *local, const char *text)
{
    char *rest;
    unsigned long port = strtoul(text, &rest, 10);
    unsigned long peer = *rest == ' ' ? strtoul(rest + 1, &rest, 10) : 0;
    if (*rest != '\0' || port == 0 || port > 65535 || peer == 0 || peer > 65535)
        return false;
    local->etcd = (struct local_node){.name = "etcd", .port = (uint16_t)port};
    local->etcd_peer = (uint16_t)peer;
    return true;
}

static bool parse_client(struct local_node *client, const char *name, const char *text)
{
    char *rest;
    unsigned long port = strtoul(text, &rest, 10);
    if (*rest != '\0' || port == 0 || port > 65535)
        return false;
    client->port = (uint16_t)port;
    return copy_text(client->name, sizeof client->name, name);
}

/* Parses one line of DIR/cluster. Returns false if it is invalid. */
static bool parse_line(struct local *local, const char *line)
{
    if (line[0] == '#' || line[0] == '\0')
        return true;

    if (strcmp(line, "secure") == 0) {
        local->secure = true;
        return true;
    }
    if (strcmp(line, "published") == 0) {
        local->published = true;
        return true;
    }

    const char *node = text_after(line, "node");
    if (node != NULL)
        return parse_node(local, node);
    const char *shards = text_after(line, "shards");
    if (shards != NULL)
        return parse_shards(local, shards);
    const char *etcd = text_after(line, "etcd");
    if (etcd != NULL)
        return parse_etcd(local, etcd);
    const char *monitor = text_after(line, "monitor");
    if (monitor != NULL)
        return parse_client(&local->monitor, "monitor", monitor);
    const char *gateway = text_after(line, LOCAL_GATEWAY);
    if (gateway != NULL)
        return parse_client(&local->gateway, LOCAL_GATEWAY, gateway);

    return copy_text(local->memory, sizeof local->memory, text_after(line, "memory")) ||
           copy_text(local->segment_size, sizeof local->segment_size,
                     text_after(line, "segment-size"));
}

static int fail_reading(const char *dir, int status, struct ops_error *error)
{
    return ops_fail(error, status, "cannot read the local cluster in %s: %s", dir,
                    kho_strerror(status));
}

static int read_description(const char *dir, struct local *local, struct ops_error *error)
{
    char line[256], *file = ops_format("%s/cluster", dir);
    FILE *in = fopen(file, "re");
    int rc = in != NULL ? 0 : -errno;
    free(file);
    if (in == NULL)
        return fail_reading(dir, rc, error);

    local->shards = 1;
    for (unsigned number = 1; rc == 0 && fgets(line, sizeof line, in) != NULL; number++) {
        line[strcspn(line, "\n")] = '\0';
        if (!parse_line(local, line))
            rc =
                ops_fail(error, -EINVAL,
                         "%s/cluster:%u: invalid line '%s' in the description of the local cluster",
                         dir, number, line);
    }
    if (rc == 0 && ferror(in))
        rc = fail_reading(dir, -EIO, error);
    fclose(in);

    if (rc == 0 && local->count == 0)
        rc = ops_fail(
            error, -EINVAL,
            "%s/cluster lists no nodes; restore the file, or choose another directory with --dir",
            dir);
    return rc;
}

const char *local_seeds(const struct local *local, char *list)
{
    size_t at = 0;
    for (size_t i = 0; i < local->count; i++)
        at += (size_t)snprintf(list + at, LOCAL_SEEDS_SIZE - at, "%s127.0.0.1:%u", i > 0 ? "," : "",
                               local->nodes[i].port);
    return list;
}

size_t local_processes(const struct local *local, const struct local_node *ret_all[])
{
    size_t count = local->count;
    for (size_t i = 0; i < count; i++)
        ret_all[i] = &local->nodes[i];
    if (local->etcd.port != 0)
        ret_all[count++] = &local->etcd;
    if (local->monitor.port != 0)
        ret_all[count++] = &local->monitor;
    if (local->gateway.port != 0)
        ret_all[count++] = &local->gateway;
    return count;
}

char *local_addresses(const char *dir, struct ops_error *error)
{
    struct local local = {.lock = -1};
    char seeds[LOCAL_SEEDS_SIZE];
    if (read_description(dir, &local, error) != 0)
        return NULL;
    return abort_if_null(strdup(local_seeds(&local, seeds)));
}

bool local_has_node(const char *dir, const char *name)
{
    struct local local = {.lock = -1};
    return read_description(dir, &local, NULL) == 0 && local_find(&local, name) != NULL;
}

const char *local_etcd(const char *dir)
{
    static _Thread_local char url[40];
    struct local local = {.lock = -1};
    if (read_description(dir, &local, NULL) != 0 || local.etcd.port == 0)
        return NULL;
    snprintf(url, sizeof url, "http://127.0.0.1:%u", local.etcd.port);
    return url;
}

const char *local_certs(const char *dir)
{
    static _Thread_local char certs[PATH_MAX];
    struct local local = {.lock = -1};
    if ((size_t)snprintf(certs, sizeof certs, "%s/" LOCAL_ADMIN_CERTS, dir) >= sizeof certs ||
        read_description(dir, &local, NULL) != 0)
        return NULL;
    return local.secure ? certs : NULL;
}

bool local_cluster_id(const char *dir, uint8_t *ret_id)
{
    char file[PATH_MAX];
    uint8_t prefix[KHO_MAP_PREFIX_SIZE];
    if ((size_t)snprintf(file, sizeof file, "%s/map", dir) >= sizeof file)
        return false;
    FILE *map = fopen(file, "rb");
    if (map == NULL)
        return false;
    size_t len = fread(prefix, 1, sizeof prefix, map);
    fclose(map);
    return kho_map_cluster_id(prefix, len, ret_id) == 0;
}

/* Locks the directory, so that two commands cannot start or stop its nodes at the same time. */
static int lock_directory(const char *dir, struct local *local)
{
    char path[PATH_MAX];
    if (realpath(dir, path) == NULL)
        return -errno;
    if (strlen(path) >= sizeof local->dir)
        return -ENAMETOOLONG;
    strcpy(local->dir, path);
    local->lock = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (local->lock < 0)
        return -errno;
    return flock(local->lock, LOCK_EX) == 0 ? 0 : -errno;
}

int local_load(const char *dir, struct local *ret_local, struct ops_error *error)
{
    *ret_local = (struct local){.lock = -1};
    int rc = lock_directory(dir, ret_local);
    rc =
        rc != 0 ? fail_reading(dir, rc, error) : read_description(ret_local->dir, ret_local, error);
    if (rc != 0)
        local_fini(ret_local);
    return rc;
}

static bool port_is_free(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int one = 1, fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return false;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    bool free_port =
        bind(fd, (struct sockaddr *)(void *)&address, sizeof address) == 0 && listen(fd, 1) == 0;
    close(fd);
    return free_port;
}

/* Claims a port. Returns false if another command has claimed it, or a program listens on it.
 *
 * The claim is a socket with an abstract address. Like a port, that address belongs to the network
 * namespace, is shared by all users, and becomes free when its process ends. */
static bool port_claim(struct local *local, uint16_t port)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    int len = snprintf(address.sun_path + 1, sizeof address.sun_path - 1, "kho-local-%u", port);
    socklen_t size = (socklen_t)offsetof(struct sockaddr_un, sun_path) + 1 + (socklen_t)len;
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return false;

    /* Claim first, because the probe occupies the port, and could make another cluster's node fail.
     */
    if (bind(fd, (struct sockaddr *)(void *)&address, size) != 0 || !port_is_free(port)) {
        close(fd);
        return false;
    }

    KHO_ASSERT(local->claim_count < KHO_COUNT_OF(local->claims));
    local->claims[local->claim_count++] = fd;
    return true;
}

static void ports_release(struct local *local)
{
    while (local->claim_count > 0)
        close(local->claims[--local->claim_count]);
}

static bool directory_is_empty(const char *dir)
{
    DIR *listing = opendir(dir);
    bool empty = listing != NULL;
    struct dirent *entry;
    errno = 0;
    while (empty && (entry = readdir(listing)) != NULL)
        empty = strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0 ||
                strcmp(entry->d_name, "cluster.part") == 0; /* left by an interrupted first run */
    empty &= errno == 0; /* 'kho local down --destroy' will delete what is here. */
    if (listing != NULL)
        closedir(listing);
    return empty;
}

/* Returns the port at which the search for free ports starts. The port of a stopped node looks
 * free, so a second local cluster could take it. Each directory therefore gets one of 2,000 ranges,
 * derived from its path. All ranges are below the kernel's default ephemeral ports. */
static unsigned first_port(const char *dir)
{
    uint32_t hash = 2166136261u; /* FNV-1a */
    for (const char *at = dir; *at != '\0'; at++)
        hash = (hash ^ (uint8_t)*at) * 16777619u;
    return LOCAL_PORT_FIRST + 10 * (1 + hash % 2000);
}

/* The nodes are named a to z, and then aa, ab and so on. */
static void name_node(size_t index, char *name)
{
    enum { LETTERS = 26 };
    if (index >= LETTERS)
        *name++ = (char)('a' + index / LETTERS - 1);
    name[0] = (char)('a' + index % LETTERS);
    name[1] = '\0';
}

/* Gives a new cluster its `count` nodes on the ports that the guides show. It adds none unless the
 * directory has the default name, and all those ports are free. */
static void add_default_nodes(struct local *local, size_t count)
{
    if (strcmp(strrchr(local->dir, '/') + 1, LOCAL_DIR) != 0)
        return;

    for (size_t i = 0; i < count; i++) {
        struct local_node *node = &local->nodes[i];
        name_node(i, node->name);
        node->port = (uint16_t)(LOCAL_PORT_FIRST + i);
        if (!port_claim(local, node->port)) {
            ports_release(local);
            return;
        }
    }
    local->count = count;
}

int local_create(const char *dir, size_t count, struct local *ret_local, struct ops_error *error)
{
    *ret_local = (struct local){.lock = -1};
    int rc = directory_create_with_mode(dir, 0755);
    if (rc == 0)
        rc = lock_directory(dir, ret_local);
    if (rc == 0 && !directory_is_empty(ret_local->dir))
        rc = -ENOTEMPTY;
    if (rc != 0) {
        ops_fail(error, rc, "cannot create a local cluster in %s: %s", dir, kho_strerror(rc));
        local_fini(ret_local);
        return rc;
    }

    KHO_ASSERT(count <= LOCAL_NODES_MAX);
    add_default_nodes(ret_local, count);
    while (ret_local->count < count)
        local_add_node(ret_local);
    return 0;
}

/* Claims a free port above all ports of the cluster, which stopped processes may need again. */
static uint16_t next_port(struct local *local)
{
    const struct local_node *all[LOCAL_PROCESSES_MAX];
    uint64_t port = local->count == 0 ? first_port(local->dir) : local->etcd_peer + 1u;
    for (size_t i = local_processes(local, all); i-- > 0;)
        port = kho_max(port, all[i]->port + 1u);
    while (port < 65535 && !port_claim(local, (uint16_t)port))
        port++;
    return (uint16_t)port;
}

void local_add_node(struct local *local)
{
    KHO_ASSERT(local->count < LOCAL_NODES_MAX);
    name_node(local->count, local->nodes[local->count].name);
    local->nodes[local->count].port = next_port(local);
    local->count++;
}

void local_add_etcd(struct local *local)
{
    local->etcd = (struct local_node){.name = "etcd", .port = next_port(local)};
    local->etcd_peer = next_port(local);
}

void local_add_client(struct local *local, struct local_node *client, const char *name)
{
    client->port = next_port(local);
    copy_text(client->name, sizeof client->name, name);
}

static void write_description(const struct local *local, FILE *out)
{
    fprintf(out, "# A local cluster of kho; 'kho local' reads and writes this.\n");
    for (size_t i = 0; i < local->count; i++)
        fprintf(out, "node %s %u\n", local->nodes[i].name, local->nodes[i].port);
    fprintf(out, "shards %u\nmemory %s\nsegment-size %s\n", local->shards, local->memory,
            local->segment_size);
    if (local->etcd.port != 0)
        fprintf(out, "etcd %u %u\n", local->etcd.port, local->etcd_peer);
    if (local->monitor.port != 0)
        fprintf(out, "monitor %u\n", local->monitor.port);
    if (local->gateway.port != 0)
        fprintf(out, LOCAL_GATEWAY " %u\n", local->gateway.port);
    if (local->secure)
        fputs("secure\n", out);
    if (local->published)
        fputs("published\n", out);
}

int local_save(const struct local *local, struct ops_error *error)
{
    char path[PATH_MAX];
    struct atomic_file file;
    int rc = atomic_file_open(&file, local_path(local, NULL, "cluster", path));
    if (rc == 0) {
        write_description(local, file.out);
        rc = atomic_file_close(&file, 0);
    }
    return rc == 0 ? 0 : ops_fail(error, rc, "cannot write %s: %s", path, kho_strerror(rc));
}

void local_unlock(struct local *local)
{
    if (local->lock >= 0)
        close(local->lock);
    local->lock = -1;
}

void local_fini(struct local *local)
{
    ports_release(local);
    local_unlock(local);
}
