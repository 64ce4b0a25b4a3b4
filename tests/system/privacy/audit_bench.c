/* audit_bench.c: fills an audit archive through the collector's own code, with real signatures, and
 * times `kho audit` on it.
 *
 *   audit_bench DIR ENTRIES [KEYS_PER_REQUEST]
 *
 * It creates DIR/archive and DIR/certs, and leaves them. The workload is gets of random keys of ten
 * million groups, each logged as a read on one node and a probe on another. */
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <spawn.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/units.h>

#include "tests/lib/archive_site.h"
#include "tests/lib/certs.h"

enum { GROUPS = 10000000, BLOCK_KEYS = 4096, KEYS_PER_REQUEST_MAX = 2048, COMMIT_ENTRIES = 200000 };

static struct site site;
static struct credentials *credentials[2 + SITE_NODES];

static double seconds(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

static struct site_parties parties_make(const char *certs)
{
    struct test_cert ca = test_cert_make(&(struct test_cert_spec){.is_ca = true});
    struct test_cert auditor =
        test_cert_make(&(struct test_cert_spec){.issuer = &ca, .uri = "kho://bench/auditor/main"});
    struct site_parties parties;
    test_certs_write(certs, &auditor, NULL);
    for (size_t i = 0; i < SITE_NODES; i++) {
        const uint8_t secret[CREDENTIALS_NODE_SECRET_SIZE] = {(uint8_t)(i + 1)};
        credentials[i] = test_credentials(&ca, "kho://bench/node/a", secret);
        parties.nodes[i] = credentials_crypto(credentials[i]);
    }
    credentials[SITE_NODES] = test_credentials(&ca, "kho://bench/admin/lan", NULL);
    credentials[SITE_NODES + 1] = test_certs_load(&auditor, NULL, NULL);
    parties.admin = credentials_crypto(credentials[SITE_NODES]);
    parties.auditor = credentials_crypto(credentials[SITE_NODES + 1]);
    test_cert_fini(&auditor);
    test_cert_fini(&ca);
    return parties;
}

/* Archives a block with these keys, and returns the seconds that the writer has taken. */
static double block_add(uint32_t node, uint8_t action, const struct audit_key *keys,
                        uint32_t per_request)
{
    static uint8_t body[KEYS_PER_REQUEST_MAX * AUDIT_KEY_SIZE];
    site_begin(&site, node);
    uint16_t client = site_client(&site, "tax", "assessment");
    for (uint32_t first = 0; first < BLOCK_KEYS; first += per_request) {
        size_t count = kho_min(per_request, BLOCK_KEYS - first);
        for (size_t i = 0; i < count; i++) {
            struct audit_key key = keys[first + i];
            key.group = action == AUDIT_ACTION_PROBE ? 0 : key.group;
            audit_key_encode(&key, body + i * AUDIT_KEY_SIZE);
        }
        site_entry(&site, &(struct audit_entry){.kind = AUDIT_KEYS,
                                                .action = action,
                                                .client = client,
                                                .collection = SITE_PEOPLE,
                                                .body = body,
                                                .body_len = (uint16_t)(count * AUDIT_KEY_SIZE)});
    }
    struct item item = site_sign(&site);
    double start = seconds();
    KHO_ASSERT(writer_add_block(&site.writer, node, &item) == 0 && item.flaws == 0);
    return seconds() - start;
}

/* The group 0 is read once per commit, so that each volume has accesses to find. */
static void archive_fill(uint64_t entries, uint32_t per_request)
{
    static struct audit_key keys[BLOCK_KEYS];
    struct kho_random random;
    uint64_t done = 0, committed = 0;
    double busy = 0;
    kho_random_init(&random, 1);
    for (uint32_t round = 0; done < entries; round++) {
        for (size_t i = 0; i < BLOCK_KEYS; i++) {
            char key[32];
            uint64_t group = i == 0 && done == committed ? 0 : kho_random_below(&random, GROUPS);
            snprintf(key, sizeof key, "%" PRIu64 "/id", group);
            keys[i] = site_locate(&site, SITE_PEOPLE, key);
        }
        site.writer.now_ms += 8;
        busy += block_add(round % SITE_NODES, AUDIT_ACTION_READ, keys, per_request);
        busy += block_add((round + 1) % SITE_NODES, AUDIT_ACTION_PROBE, keys, per_request);
        done += UINT64_C(2) * BLOCK_KEYS;
        if (done - committed >= COMMIT_ENTRIES || done >= entries) {
            double start = seconds();
            site_commit(&site);
            busy += seconds() - start;
            committed = done;
        }
    }
    printf("archived %" PRIu64 " entries in %" PRIu32 " volumes: %.2f s, %.2f million per second\n",
           done, site.writer.head.volume, busy, (double)done / busy / 1e6);
}

static void cache_drop(const char *path)
{
    int fd = open(path, O_RDONLY);
    if (fd >= 0) {
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
        close(fd);
    }
}

/* Runs a command, first without the archive in the page cache and then with it. */
static void command_time(const char *label, const char *const *argv)
{
    struct path path;
    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_addopen(&actions, STDOUT_FILENO, "/dev/null", O_WRONLY, 0);
    for (uint32_t number = 1; number <= site.writer.head.volume; number++) {
        cache_drop(volume_path(site.writer.dir, number, &path));
        cache_drop(index_path(site.writer.dir, number, &path));
    }
    printf("%-12s", label);
    for (int run = 0; run < 2; run++) {
        pid_t pid;
        int status;
        double start = seconds();
        KHO_ASSERT(posix_spawn(&pid, argv[0], &actions, NULL, (char *const *)argv, environ) == 0);
        KHO_ASSERT(waitpid(pid, &status, 0) == pid && status == 0);
        printf(run == 0 ? "%.3f s from disk, " : "%.3f s from the page cache\n", seconds() - start);
    }
    fflush(stdout);
    posix_spawn_file_actions_destroy(&actions);
}

int main(int argc, char **argv)
{
    struct path archive, certs, program;
    uint64_t entries, per_request = 256;
    if (argc < 3 || argc > 4 || !units_parse_count(argv[2], &entries) || entries == 0 ||
        (argc == 4 && !units_parse_count(argv[3], &per_request)) || per_request == 0 ||
        per_request > KEYS_PER_REQUEST_MAX || mkdir(argv[1], 0700) != 0) {
        fputs("usage: audit_bench DIR ENTRIES [KEYS_PER_REQUEST], where DIR does not exist\n",
              stderr);
        return 2;
    }
    const char *kho = archive_path(dirname(argv[0]), "kho", &program);
    const char *dir = archive_path(argv[1], "archive", &archive);
    struct site_parties parties = parties_make(archive_path(argv[1], "certs", &certs));
    KHO_ASSERT(mkdir(dir, 0700) == 0);
    site_init(&site, dir, &parties);
    archive_fill(entries, (uint32_t)per_request);
    command_time("who", (const char *[]){kho, "audit", "who", dir, "people", "0/id", NULL});
    command_time("who --group",
                 (const char *[]){kho, "audit", "who", dir, "people", "--group", "0", NULL});
    command_time("verify",
                 (const char *[]){kho, "audit", "verify", dir, "--certs", certs.text, NULL});
    site_fini(&site);
    for (size_t i = 0; i < KHO_COUNT_OF(credentials); i++)
        credentials_unref(credentials[i]);
    return 0;
}
