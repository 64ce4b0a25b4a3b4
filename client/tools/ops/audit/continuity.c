/* continuity.c: see continuity.h. It compares the archive's head with the cluster. */
#include "client/tools/ops/audit/continuity.h"

#include <errno.h>

#include <internal/api/audit.h>

#include "client/tools/ops/audit/archive/files.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/policy/policy.h"

bool archive_is_foreign(struct connection *connection, const char *dir, const struct crypto *crypto)
{
    struct kho_map map = policy_map(connection);
    struct checkpoint head;
    struct principal signer;

    /* Another cluster may have another CA, so the first look needs no valid signature. */
    if (archive_read_head(dir, NULL, &head, NULL) != 0)
        return false;
    bool of_other_cluster = memcmp(head.cluster.bytes, map.cluster, sizeof head.cluster.bytes) != 0;
    checkpoint_fini(&head);
    if (of_other_cluster)
        return true;

    if (archive_read_head(dir, crypto, &head, &signer) != 0)
        return false;
    checkpoint_fini(&head);
    return strcmp(signer.name, crypto->self.name) != 0;
}

/* The question to one shard. */
struct query {
    struct kho_audit_request request;
    uint64_t archived; /* the sequence of the shard's last block in the archive, or 0 */
    bool lacks, done;
};

static void response_cb(struct kho *client, int status, const struct kho_audit_result *result,
                        void *arg)
{
    struct query *query = arg;
    (void)client;

    query->lacks = status == 0 && result->oldest > query->archived + 1;
    query->done = true;
}

/* Returns a query for each shard in the map. The caller frees the array. */
static struct query *queries_create(struct connection *connection, const struct checkpoint *head,
                                    size_t *ret_count)
{
    struct kho_map map = policy_map(connection);
    struct query *queries = NULL;
    size_t count = 0;

    for (uint32_t i = 0; i < map.node_count; i++) {
        struct kho_map_node node;
        struct kho_id incarnation;
        kho_map_node(&map, i, &node);
        memcpy(incarnation.bytes, node.incarnation, sizeof incarnation.bytes);

        for (uint16_t shard = 0; shard < node.shards; shard++) {
            const struct chain *chain = checkpoint_find(head, &incarnation, shard);
            struct query query = {.request = {.shard = shard, .first = KHO_AUDIT_UNACKNOWLEDGED},
                                  .archived = chain != NULL ? chain->sequence : 0};
            memcpy(query.request.incarnation, node.incarnation, sizeof node.incarnation);
            *ARRAY_PUSH(queries, count) = query;
        }
    }

    *ret_count = count;
    return queries;
}

bool archive_lacks_acknowledged(struct connection *connection, const char *dir)
{
    /* A directory without a head has no blocks. */
    struct checkpoint head = {.chain_count = 0};
    int status = archive_read_head(dir, NULL, &head, NULL);
    if (status != 0 && status != -ENOENT)
        return false;

    size_t count;
    struct query *queries = queries_create(connection, &head, &count);
    checkpoint_fini(&head);

    for (struct query *query = queries; query < queries + count; query++)
        if (kho_audit(connection->client, &query->request, connection->deadline_ms, response_cb,
                      query) != 0)
            query->done = true;

    bool lacks = false;
    for (struct query *query = queries; query < queries + count; query++) {
        connection_wait(connection, &query->done);
        lacks |= query->lacks;
    }

    free(queries);
    return lacks;
}
