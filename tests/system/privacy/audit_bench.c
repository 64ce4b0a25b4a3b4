/* audit_bench.c: fills an audit archive for bench/jobs, through the collector's own code and with
 * real signatures. A real cluster would need days for that.
 *
 *   audit_bench DIR DAYS GETS_PER_DAY KEYS_PER_REQUEST [--uncompressed]
 *
 * It creates DIR/archive and DIR/certs. The days begin with 2026. The gets are for random keys of a
 * hundred million groups, and each is logged as a read on one node and a probe on another. The key
 * "0/id" is read once per day. Each block also has a page of a mirror's feed, and a backup opens
 * a new feed every five minutes. */
#include <inttypes.h>
#include <sys/stat.h>

#include <internal/base/quantities.h>
#include <internal/base/units.h>

#include "tests/lib/archive_site.h"
#include "tests/lib/certs.h"

/* A block of the national cluster has about this many requests, and a response this many blocks. */
enum { BLOCK_REQUESTS = 13, RESPONSE_BLOCKS = 40 };
enum { GROUPS = 100000000, KEYS_PER_REQUEST_MAX = 512 };

enum { MIRROR_CALL = 1, BACKUPS_PER_DAY = 288 };

static const struct audit_key end = {.partition = SITE_PARTITIONS - 1,
                                     .fingerprint = {UINT64_MAX, UINT8_MAX}};
static struct site site;
static struct credentials *credentials[2 + SITE_NODES];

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

static void request_add(uint16_t client, uint8_t action, uint32_t per_request,
                        struct kho_random *random)
{
    uint8_t body[KEYS_PER_REQUEST_MAX * AUDIT_KEY_SIZE];
    uint32_t call = (uint32_t)kho_random_below(random, 1 << 16) + 1;
    for (size_t i = 0; i < per_request; i++) {
        char text[32];
        snprintf(text, sizeof text, "%" PRIu64 "/id", kho_random_below(random, GROUPS));
        struct audit_key key = site_locate(&site, SITE_PEOPLE, text);
        key.group = action == AUDIT_ACTION_PROBE ? 0 : key.group;
        key.call = call;
        audit_key_encode(&key, body + i * AUDIT_KEY_SIZE);
    }
    site_entry(&site, &(struct audit_entry){.kind = AUDIT_KEYS,
                                            .action = action,
                                            .client = client,
                                            .collection = SITE_PEOPLE,
                                            .after_ms = (int32_t)kho_random_below(random, 50),
                                            .body = body,
                                            .body_len = (uint16_t)(per_request * AUDIT_KEY_SIZE)});
}

/* Archives one response of a node. The same seed gives the same keys. */
static void response_add(uint32_t node, uint8_t action, uint32_t per_request, uint64_t seed)
{
    static uint8_t blocks[RESPONSE_BLOCKS][AUDIT_BLOCK_MAX];
    struct item items[RESPONSE_BLOCKS];
    struct kho_random random;
    kho_random_init(&random, seed);
    for (size_t i = 0; i < RESPONSE_BLOCKS; i++) {
        site.writer.now_ms++;
        site_begin(&site, node);
        uint16_t client = site_client(&site, "tax", "assessment");
        for (int k = 0; k < BLOCK_REQUESTS; k++)
            request_add(client, action, per_request, &random);
        site_range(&site, site_client(&site, "mirror", "mirror"), AUDIT_ACTION_CHANGES, SITE_PEOPLE,
                   (struct audit_key){0}, end);
        items[i] = site_sign(&site);
        items[i].block = memcpy(blocks[i], site.block, items[i].header.length);
    }
    KHO_ASSERT(writer_add_blocks(&site.writer, node, items, RESPONSE_BLOCKS) == 0);
}

/* As in a large cluster, a read and its probe are too far apart to be compressed together. */
static void day_add(uint64_t day, uint64_t gets, uint32_t per_request)
{
    uint64_t responses = kho_max(gets / per_request / BLOCK_REQUESTS / RESPONSE_BLOCKS, 1);
    site_begin(&site, 0);
    site_key(&site, site_client(&site, "tax", "assessment"), AUDIT_ACTION_READ, SITE_PEOPLE,
             "0/id");
    uint16_t backup = site_client(&site, "backup", "backup");
    for (uint32_t i = 1; i <= BACKUPS_PER_DAY; i++) {
        site.call = MIRROR_CALL + (uint32_t)day * BACKUPS_PER_DAY + i;
        site_range(&site, backup, AUDIT_ACTION_CHANGES, SITE_PEOPLE, (struct audit_key){0}, end);
    }
    site.call = MIRROR_CALL;
    site_end(&site);
    for (uint32_t i = 0; i < responses; i++)
        response_add(i % SITE_NODES, AUDIT_ACTION_READ, per_request, day << 32 | i);
    for (uint32_t i = 0; i < responses; i++)
        response_add((i + 1) % SITE_NODES, AUDIT_ACTION_PROBE, per_request, day << 32 | i);
    site.writer.now_ms = SITE_START_MS + (day + 1) * DAY_MS;
    KHO_ASSERT(writer_expire(&site.writer, 0, 0) == 0);
    site_commit(&site);
}

int main(int argc, char **argv)
{
    struct path archive, certs;
    uint64_t days, gets, per_request;
    bool uncompressed = argc == 6 && strcmp(argv[5], "--uncompressed") == 0;
    if (argc != 5 + uncompressed || !units_parse_count(argv[2], &days) ||
        !units_parse_count(argv[3], &gets) || !units_parse_count(argv[4], &per_request) ||
        per_request == 0 || per_request > KEYS_PER_REQUEST_MAX || mkdir(argv[1], 0700) != 0) {
        fputs("usage: audit_bench NEW_DIR DAYS GETS_PER_DAY KEYS_PER_REQUEST [--uncompressed]\n",
              stderr);
        return 2;
    }
    const char *dir = archive_path(argv[1], "archive", &archive);
    struct site_parties parties = parties_make(archive_path(argv[1], "certs", &certs));
    KHO_ASSERT(mkdir(dir, 0700) == 0);
    site_init(&site, dir, &parties);
    site.compact = !uncompressed;
    site.call = MIRROR_CALL;
    site_map(&site);
    for (uint64_t day = 0; day < days; day++)
        day_add(day, gets, (uint32_t)per_request);
    site_fini(&site);
    for (size_t i = 0; i < KHO_COUNT_OF(credentials); i++)
        credentials_unref(credentials[i]);
    return 0;
}
