/* archive_site.h: fills an audit archive through the real writer, with the blocks of three
 * imaginary nodes a, b and c that have one shard each. Any failure aborts.
 *
 *   site_init(&site, dir, NULL);
 *   site_begin(&site, 0);
 *   site_key(&site, site_client(&site, "tax", "assessment"), AUDIT_ACTION_READ, SITE_PEOPLE,
 * "an/id"); site_end(&site); site_commit(&site);
 */
#ifndef KHO_TESTS_LIB_ARCHIVE_SITE_H
#define KHO_TESTS_LIB_ARCHIVE_SITE_H

#include "client/tools/ops/audit/archive/writer.h"
#include "tests/lib/fake_crypto.h"

#define SITE_START_MS UINT64_C(1767225600000) /* the start of 2026 */

enum { SITE_NODES = 3, SITE_PARTITIONS = 4096 };
/* The ids of the collections. "people" and "cars" have the separator '/'. "notes" has no
 * separator. */
enum { SITE_PEOPLE = 1, SITE_CARS, SITE_NOTES, SITE_COLLECTIONS = SITE_NOTES };

struct site_parties {
    const struct crypto *admin, *auditor, *nodes[SITE_NODES];
};

/* The object points into itself, so it must not be copied. */
struct site {
    struct writer writer; /* its now_ms is also the time of new blocks */
    struct site_parties parties;
    struct fake_crypto fakes[2 + SITE_NODES];
    /* site_map() publishes these. */
    struct map_node nodes[SITE_NODES];
    struct map_collection collections[SITE_COLLECTIONS];
    uint16_t collection_count;
    struct name_rows names;
    uint64_t epoch;
    bool compact; /* false imitates a stored archive from before FEATURE_ARCHIVE */

    /* The header of each node's next block, which a test may change. */
    struct audit_header headers[SITE_NODES];
    uint32_t node, len; /* of the block that is being made */
    uint16_t client_count;
    /* What the next keys and ranges get. A test may set these. */
    uint32_t call;
    uint8_t flags, ballot;
    char actor[KHO_ACTOR_MAX + 1];
    uint8_t block[AUDIT_BLOCK_MAX];
};

/* Creates the archive in an empty directory. If `parties` is NULL, they use fake cryptography. */
void site_init(struct site *site, const char *dir, const struct site_parties *parties);
void site_fini(struct site *site);
/* Discards what has not been committed, as a restart does. Returns the result of writer_open(). */
int site_reopen(struct site *site);
/* Commits, and seals the volumes that have ended. */
void site_commit(struct site *site);
/* Signs the next map, and gives it to the writer. */
void site_map(struct site *site);
/* Deletes a directory and the files in it. */
void site_remove(const char *dir);

/* Returns the form that a key has in an entry, with its group's tag and the outcome AUDIT_OK. */
struct audit_key site_locate(const struct site *site, uint32_t collection, const char *key);

void site_begin(struct site *site, uint32_t node);
/* Adds a CLIENT entry of a service, or of the admin "admin", and returns its number. */
uint16_t site_client(struct site *site, const char *name, const char *purpose);
void site_entry(struct site *site, const struct audit_entry *entry);
/* Adds a KEYS entry with one key. A write gets a version that depends on `ballot`. */
void site_located(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
                  struct audit_key key);
/* Does the same for a key's text. A probe or a prepare gets no tag. */
void site_key(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
              const char *key);
void site_range(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
                struct audit_key first, struct audit_key last);
/* Signs the block, which stays in `block`, and returns it without archiving it. */
struct item site_sign(struct site *site);
/* Signs the block and appends it to the archive. Returns its flaws. */
uint16_t site_end(struct site *site);

#endif
