/* archive_site.c: see archive_site.h. */
#include "tests/lib/archive_site.h"

#include <dirent.h>
#include <unistd.h>

#include <internal/proto/map_signature.h>

#include "client/tools/ops/audit/archive/index.h"
#include "client/tools/ops/audit/archive/seal.h"

#define SITE_SEED 42u

static const struct kho_id cluster = {{7}};
static const char *const node_names[SITE_NODES] = {"a", "b", "c"};

static void parties_fake(struct site *site)
{
    fake_crypto_init(&site->fakes[SITE_NODES], KHO_ROLE_ADMIN, "lan", 1);
    fake_crypto_init(&site->fakes[SITE_NODES + 1], KHO_ROLE_AUDITOR, "main", 1);
    site->parties.admin = &site->fakes[SITE_NODES].crypto;
    site->parties.auditor = &site->fakes[SITE_NODES + 1].crypto;
    for (size_t i = 0; i < SITE_NODES; i++) {
        fake_crypto_init(&site->fakes[i], KHO_ROLE_NODE, node_names[i], 1);
        site->parties.nodes[i] = &site->fakes[i].crypto;
    }
}

static void node_init(struct site *site, uint8_t index)
{
    const struct crypto *crypto = site->parties.nodes[index];
    struct map_node *node = &site->nodes[index];
    *node = (struct map_node){.incarnation = {{(uint8_t)(index + 1)}},
                              .address = "127.0.0.1",
                              .port = (uint16_t)(7700 + index),
                              .shards = 1,
                              .weight = 1,
                              .state = MAP_NODE_UP,
                              .since = 1};
    strcpy(node->name, node_names[index]);
    KHO_ASSERT(crypto_node_key_id(crypto, crypto->node_key, &node->key_id) == 0);
    site->headers[index] =
        (struct audit_header){.cluster = cluster, .incarnation = node->incarnation, .sequence = 1};
}

void site_init(struct site *site, const char *dir, const struct site_parties *parties)
{
    static const struct map_collection collections[SITE_COLLECTIONS] = {
        {.name = "people", .id = SITE_PEOPLE, .since = 1, .separator = '/'},
        {.name = "cars", .id = SITE_CARS, .since = 2, .separator = '/'},
        {.name = "notes", .id = SITE_NOTES, .since = 3, .separator = KHO_NO_SEPARATOR}};
    memset(site, 0, sizeof *site);
    if (parties != NULL)
        site->parties = *parties;
    else
        parties_fake(site);
    for (uint8_t i = 0; i < SITE_NODES; i++)
        node_init(site, i);
    memcpy(site->collections, collections, sizeof collections);
    site->collection_count = SITE_COLLECTIONS;
    site->epoch = SITE_COLLECTIONS;
    site->writer = (struct writer){.dir = dir,
                                   .crypto = site->parties.auditor,
                                   .now_ms = SITE_START_MS,
                                   .volume_max = VOLUME_MAX};
    KHO_ASSERT(writer_open(&site->writer, &cluster) == 0);
    site_map(site);
}

void site_fini(struct site *site)
{
    writer_close(&site->writer);
}

/* Gives an ended volume the index of an uncompressed one, so that the sealing leaves it alone. */
static void index_uncompressed(const struct writer *writer, uint32_t number)
{
    struct path path;
    struct crypto_bytes volume;
    if (access(index_path(writer->dir, number, &path), F_OK) == 0)
        return;

    (void)archive_map_volume(writer->dir, &writer->head, NULL, number, VOLUME_MAX, &volume);
    if (checkpoint_size(volume) != 0) {
        size_t len;
        uint8_t *index = index_build(volume, number, &len);
        FILE *out = fopen(path.text, "w");
        KHO_ASSERT(out != NULL && fwrite(index, 1, len, out) == len && fclose(out) == 0);
        free(index);
    }
    file_unmap(&volume);
}

static int site_seal(const struct site *site)
{
    const struct checkpoint *head = &site->writer.head;
    for (uint32_t number = head->first_volume; !site->compact && number < head->volume; number++)
        index_uncompressed(&site->writer, number);

    struct sealing sealing;
    sealing_init(&sealing, &site->writer);
    return sealing_run(&sealing);
}

int site_reopen(struct site *site)
{
    writer_close(&site->writer);
    int status = writer_open(&site->writer, &cluster);
    return status == 0 ? site_seal(site) : status;
}

void site_commit(struct site *site)
{
    KHO_ASSERT(writer_commit(&site->writer) == 0 && site_seal(site) == 0);
}

void site_map(struct site *site)
{
    static uint16_t table[SITE_PARTITIONS * SITE_NODES];
    static uint32_t since[SITE_PARTITIONS * SITE_NODES];
    for (size_t i = 0; i < KHO_COUNT_OF(table); i++) {
        table[i] = (uint16_t)(i % SITE_NODES);
        since[i] = 1;
    }
    struct map_parts parts = {.cluster = cluster,
                              .epoch = ++site->epoch,
                              .seed = SITE_SEED,
                              .changed_ms = site->writer.now_ms,
                              .partitions = SITE_PARTITIONS,
                              .replicas = SITE_NODES,
                              .width = SITE_NODES,
                              .node_count = SITE_NODES,
                              .collection_count = site->collection_count,
                              .nodes = site->nodes,
                              .collections = site->collections,
                              .names = site->names,
                              .table = table,
                              .since = since,
                              .security = {.level = KHO_SECURITY_ENFORCED}};
    struct map map;
    parts.feature_level = site->compact ? FEATURE_LEVEL : 0;
    map_parts_set_signer(&parts, site->parties.admin);
    size_t len = map_size(&parts);
    uint8_t *bytes = malloc(len);
    KHO_ASSERT(bytes != NULL);
    map_encode(&parts, bytes);
    KHO_ASSERT(map_sign(site->parties.admin, bytes, len) == 0 && map_decode(bytes, len, &map) == 0);
    KHO_ASSERT(writer_add_map(&site->writer, &map) == 0);
    free(bytes);
}

void site_remove(const char *dir)
{
    DIR *files = opendir(dir);
    KHO_ASSERT(files != NULL);
    for (const struct dirent *file; (file = readdir(files)) != NULL;)
        (void)unlinkat(dirfd(files), file->d_name, 0);
    closedir(files);
    KHO_ASSERT(rmdir(dir) == 0);
}

/* --- Blocks ----------------------------------------------------------------------------------- */

struct audit_key site_locate(const struct site *site, uint32_t collection, const char *key)
{
    const struct map_collection *settings = site->collections;
    while (settings->id != collection)
        settings++;
    const struct key_scheme scheme = {.seed = SITE_SEED,
                                      .collection = collection,
                                      .partitions = SITE_PARTITIONS,
                                      .separator = settings->separator};
    struct key_hash hash;
    uint32_t partition = key_locate(&scheme, key, strlen(key), &hash);
    return (struct audit_key){.partition = (uint16_t)partition,
                              .outcome = AUDIT_OK,
                              .fingerprint = key_fingerprint(hash),
                              .group = audit_group_tag(&scheme, hash)};
}

void site_begin(struct site *site, uint32_t node)
{
    site->node = node;
    site->len = AUDIT_HEADER;
    site->client_count = 0;
}

void site_entry(struct site *site, const struct audit_entry *entry)
{
    uint8_t *to = site->block + site->len;
    site->len += (uint32_t)AUDIT_ENTRY_HEADER + entry->actor_len + entry->body_len;
    KHO_ASSERT(site->len + CRYPTO_NODE_SIGNATURE_SIZE <= AUDIT_BLOCK_MAX);
    audit_entry_encode(entry, to);
    if (entry->actor_len > 0)
        memcpy(to + AUDIT_ENTRY_HEADER, entry->actor, entry->actor_len);
    memcpy(to + AUDIT_ENTRY_HEADER + entry->actor_len, entry->body, entry->body_len);
}

uint16_t site_client(struct site *site, const char *name, const char *purpose)
{
    struct audit_client client = {.role = strcmp(name, "admin") == 0 ? KHO_ROLE_ADMIN
                                                                     : KHO_ROLE_SERVICE};
    uint8_t body[AUDIT_CLIENT_SIZE];
    strcpy(client.name, name);
    strcpy(client.purpose, purpose);
    audit_client_encode(&client, body);
    site_entry(site,
               &(struct audit_entry){.kind = AUDIT_CLIENT, .body = body, .body_len = sizeof body});
    return site->client_count++;
}

void site_located(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
                  struct audit_key key)
{
    uint8_t body[AUDIT_KEY_SIZE + AUDIT_VERSION_SIZE] = {[AUDIT_KEY_SIZE] = 1};
    body[AUDIT_KEY_SIZE + 1] = site->ballot;
    key.call = site->call;
    audit_key_encode(&key, body);
    site_entry(site, &(struct audit_entry){.kind = AUDIT_KEYS,
                                           .flags = site->flags,
                                           .actor = (const uint8_t *)site->actor,
                                           .actor_len = (uint8_t)strlen(site->actor),
                                           .action = action,
                                           .client = client,
                                           .collection = collection,
                                           .body = body,
                                           .body_len = (uint16_t)audit_key_stride(action)});
}

void site_key(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
              const char *key)
{
    struct audit_key located = site_locate(site, collection, key);
    if (action == AUDIT_ACTION_PROBE || action == AUDIT_ACTION_PREPARE)
        located.group = 0;
    site_located(site, client, action, collection, located);
}

void site_range(struct site *site, uint16_t client, uint8_t action, uint32_t collection,
                struct audit_key first, struct audit_key last)
{
    uint8_t body[AUDIT_RANGE_SIZE];
    first.outcome = AUDIT_OK;
    first.call = site->call;
    audit_key_encode(&first, body);
    audit_key_encode(&last, body + AUDIT_KEY_SIZE);
    site_entry(site, &(struct audit_entry){.kind = AUDIT_RANGE,
                                           .flags = site->flags,
                                           .actor = (const uint8_t *)site->actor,
                                           .actor_len = (uint8_t)strlen(site->actor),
                                           .action = action,
                                           .client = client,
                                           .collection = collection,
                                           .body = body,
                                           .body_len = sizeof body});
}

struct item site_sign(struct site *site)
{
    const struct crypto *crypto = site->parties.nodes[site->node];
    struct audit_header *header = &site->headers[site->node];
    header->length = site->len + CRYPTO_NODE_SIGNATURE_SIZE;
    header->time_ms = site->writer.now_ms;
    header->epoch = site->epoch;
    memcpy(header->node_key, crypto->node_key, sizeof header->node_key);
    audit_header_encode(header, site->block);
    struct item item = {.block = site->block, .header = *header};
    KHO_ASSERT(audit_block_sign(crypto, site->block, header->length, header->previous) == 0);
    header->sequence++;
    header->flags = 0;
    return item;
}

uint16_t site_end(struct site *site)
{
    struct item item = site_sign(site);
    KHO_ASSERT(writer_add_blocks(&site->writer, site->node, &item, 1) == 0);
    return item.flaws;
}
