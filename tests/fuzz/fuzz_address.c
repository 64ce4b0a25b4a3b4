/* fuzz_address.c: checks that addresses, node names and zones typed by a user (kho cluster init,
 * --cluster, --listen) are parsed the same way everywhere. They must yield values that a cluster
 * map allows, or an error message.
 *
 * Input: three lines, with the addresses, the names and the zones. */
#include "tests/fuzz/lib/fuzz.h"

#include <errno.h>

#include <internal/base/address.h>

#include "client/admin/cluster/bootstrap_spec.h"
#include "client/lib/client.h"

enum { LINES = 3 };

static void check_address(const char *text)
{
    struct address address, other;
    struct address_text formatted;
    char url[ADDRESS_URL_SIZE];
    (void)address_parse_etcd(text, strlen(text), false, url);
    if (address_parse(text, strlen(text), &address) != NULL)
        return;
    KHO_ASSERT(address.port > 0 && address.host[0] != '\0');
    KHO_ASSERT(memchr(address.host, 0, sizeof address.host) != NULL);
    /* A node can listen on every address that a client accepts. */
    KHO_ASSERT(address_parse_listen(text, &other) == NULL);
    KHO_ASSERT(strcmp(address.host, other.host) == 0 && other.port == address.port);
    address_format(address.host, address.port, &formatted);
    KHO_ASSERT(address_parse(formatted.text, strlen(formatted.text), &other) == NULL);
    KHO_ASSERT(strcmp(address.host, other.host) == 0 && other.port == address.port);
}

static void check_plan(const char *const lines[LINES], const struct kho_cluster_plan *from)
{
    char message[256] = "";
    struct plan plan = {0};
    int status = bootstrap_spec_read(from, &plan, message, sizeof message);
    KHO_ASSERT(memchr(message, 0, sizeof message) != NULL);
    if (status != 0) {
        KHO_ASSERT(message[0] != '\0' || status == -ENOMEM);
        return;
    }
    KHO_ASSERT(lines[0] != NULL && plan.node_count >= 1);
    KHO_ASSERT(plan.replicas >= 1 && plan.replicas <= plan.node_count);
    for (uint32_t i = 0; i < plan.node_count; i++) {
        KHO_ASSERT(plan.nodes[i].name[0] != '\0' && plan.nodes[i].port != 0);
        for (uint32_t k = 0; k < i; k++)
            KHO_ASSERT(strcmp(plan.nodes[i].name, plan.nodes[k].name) != 0);
    }
    bootstrap_spec_fini(&plan);
}

static void check_client(const char *addresses)
{
    struct kho_now now = {.mono_ns = 1000000000, .wall_ms = 1700000000000};
    struct client_options options = {.cluster = addresses};
    struct client *client = NULL;
    if (client_create(&options, 1, now, &client) == 0)
        client_destroy(client);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    char *text = malloc(len + 1), *at = text;
    const char *lines[LINES] = {NULL};
    KHO_ASSERT(text != NULL);
    memcpy(text, bytes, len);
    text[len] = '\0';
    for (int i = 0; i < LINES && at != NULL; i++) {
        char *end = strchr(at, '\n');
        if (end != NULL)
            *end = '\0';
        lines[i] = at[0] != '\0' || i == 0 ? at : NULL;
        at = end != NULL ? end + 1 : NULL;
    }
    struct kho_cluster_plan plan = {.addresses = lines[0],
                                    .names = lines[1],
                                    .zones = lines[2],
                                    .partitions = len % 7 == 0 ? 16 : 0,
                                    .replicas = (unsigned)(len % 4)};
    check_address(lines[0]);
    check_plan(lines, &plan);
    check_client(lines[0]);
    free(text);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "localhost:7700",
        "[::1]:7700,127.0.0.1:1,host-3.example:65535\na,b,c\nx,y,z",
        "a:1,b:2,c:3,d:4,e:5\n\nhanoi,hanoi,hue,hue,saigon",
        "a:1,a:2\nn-1,n-2",
        " a , 10.0.0.1 ::2,[fe80::1%eth0]:1,\n a, b",
        "https://user@[::ffff:10.0.0.1]:2379/path/",
    };
    if (n >= KHO_COUNT_OF(seeds) || strlen(seeds[n]) > max)
        return 0;
    memcpy(to, seeds[n], strlen(seeds[n]));
    return strlen(seeds[n]);
}
