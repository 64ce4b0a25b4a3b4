/* crowd.c: many independent clients that all start at the same moment.
 *
 *   system_crowd SEEDS COLLECTION CLIENTS BYTES DEADLINE_MS
 *
 * Each client has its own connections. It puts one value of BYTES bytes under its own key, reads it
 * back, and stays connected. When all have done so, the program prints the number of failures and
 * waits until its standard input is closed. The exit code is 0 if no call failed. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <kho/kho.h>
#include <uv.h>

struct member {
    struct kho *client;
    char key[32];
    struct kho_item item;
};

static const char *collection;
static size_t running, failures;

static void finish(const struct member *member, int status)
{
    if (status != 0 && failures++ < 10)
        fprintf(stderr, "%s: %s\n", member->key, kho_strerror(status));
    running--;
}

static void on_get(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    const struct member *member = arg;
    (void)client, (void)count;
    int status = results[0].status;
    if (status == 0 && (results[0].value_len != member->item.value_len ||
                        memcmp(results[0].value, member->item.value, results[0].value_len) != 0))
        status = KHO_ECHECKSUM;
    finish(member, status);
}

static void on_put(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    struct member *member = arg;
    (void)count;
    int status = results[0].status;
    if (status == 0)
        status = kho_get(client, collection, &member->item, 1, 0, on_get, member, NULL);
    if (status != 0)
        finish(member, status);
}

static void ignore(struct kho *client, int status, void *arg)
{
    (void)client, (void)status, (void)arg;
}

int main(int argc, char **argv)
{
    if (argc != 6) {
        fprintf(stderr, "usage: system_crowd SEEDS COLLECTION CLIENTS BYTES DEADLINE_MS\n");
        return 2;
    }
    size_t count = strtoul(argv[3], NULL, 10), bytes = strtoul(argv[4], NULL, 10);
    struct member *members = calloc(count, sizeof *members);
    uint8_t *value = malloc(bytes);
    uv_loop_t *loop = uv_default_loop();
    struct kho_options *options = kho_options_create();
    if (members == NULL || value == NULL || uv_random(NULL, NULL, value, bytes, 0, NULL) != 0)
        abort();
    collection = argv[2];
    kho_options_set(options, "cluster", argv[1]);
    kho_options_set(options, "deadline_ms", argv[5]);
    kho_options_set(options, "certs", getenv("KHO_CERTS"));
    for (running = 0; running < count; running++) {
        struct member *member = &members[running];
        int len = snprintf(member->key, sizeof member->key, "crowd-%zu", running);
        member->item = (struct kho_item){
            .key = member->key, .key_len = (size_t)len, .value = value, .value_len = bytes};
        if (kho_open(loop, options, ignore, NULL, &member->client) != 0 ||
            kho_put(member->client, collection, &member->item, 1, 0, on_put, member, NULL) != 0)
            abort();
    }
    kho_options_destroy(options);
    while (running > 0)
        uv_run(loop, UV_RUN_ONCE);
    printf("%zu failures\n", failures);
    fflush(stdout);
    while (getchar() != EOF) {
    }
    for (size_t i = 0; i < count; i++)
        kho_close(members[i].client, ignore, NULL);
    uv_run(loop, UV_RUN_DEFAULT);
    uv_loop_close(loop);
    free(members);
    free(value);
    return failures > 0;
}
