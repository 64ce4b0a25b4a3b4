/* handle_principals.c: PRINCIPALS, which lists the node's own certificate and the accounts that are
 * in use (account_limits.h), and the lasting overloads (overload.h).
 *
 * The response is written at once. If there is no memory for it, the connection closes. */
#include "node/server/admin/handle_principals.h"

#include "node/audit/audit_log.h"
#include "node/audit/audit_retention.h"
#include "node/rpc/overload.h"

/* A principal without connections is listed for this long after its last denial or pause. */
static const uint64_t LISTED_NS = 15ull * 60 * 1000 * 1000 * 1000;

static bool is_listed(const struct account *account, uint64_t now_ns)
{
    return account->connections > 0 ||
           (account->denials > 0 && now_ns <= account->denied_ns + LISTED_NS) ||
           (account->throttled_ns > 0 && now_ns <= account->throttled_until_ns + LISTED_NS);
}

static void entry_write(struct conn *conn, uint64_t request, const struct wire_principal *entry)
{
    uint8_t *to = conn_frame_reserve(conn, conn, WIRE_PRINCIPALS, request, 0, WIRE_PRINCIPAL_ENTRY);
    if (to == NULL)
        return;
    wire_principal_encode(entry, to);
    conn_frame_added(conn, WIRE_PRINCIPAL_ENTRY, 1);
}

static void removed_auditors_write(struct conn *conn, uint64_t request)
{
    const struct audit_log *log = server_of(conn)->auditing.log;
    for (uint32_t i = 0; log != NULL && i < log->state.auditor_count; i++) {
        const struct audit_auditor *auditor = &log->state.auditors[i];
        struct wire_principal entry = {.role = KHO_ROLE_AUDITOR, .fills_audit_log = true};
        memcpy(entry.name, auditor->name, sizeof entry.name);
        if (audit_retention_removed_bytes(&log->state, auditor) > log->options->audit_bytes_max / 4)
            entry_write(conn, request, &entry);
    }
}

static void principal_write(struct conn *conn, uint64_t request, const struct account *account)
{
    struct wire_principal entry = {.role = account->principal.role,
                                   .connections = account->connections,
                                   .release = account->release,
                                   .not_before_s = account->principal.not_before_s,
                                   .not_after_s = account->principal.not_after_s,
                                   .denials = account->denials,
                                   .throttled_ms = account->throttled_ns / 1000000u};
    memcpy(entry.name, account->principal.name, sizeof entry.name);
    entry_write(conn, request, &entry);
}

static void overloads_write(struct conn *conn, uint64_t request, const struct account *account)
{
    for (enum kho_resource resource = 0; resource < KHO_RESOURCES; resource++) {
        struct wire_overload entry = {.role = account->principal.role,
                                      .resource = (uint8_t)resource,
                                      .seconds =
                                          overload_seconds(server_of(conn), account, resource)};
        if (entry.seconds == 0)
            continue;
        memcpy(entry.name, account->principal.name, sizeof entry.name);

        uint8_t *to =
            conn_frame_reserve(conn, conn, WIRE_PRINCIPALS, request, 0, WIRE_PRINCIPAL_ENTRY);
        if (to == NULL)
            return;
        wire_overload_encode(&entry, to);
        conn_frame_added(conn, WIRE_PRINCIPAL_ENTRY, 1);
    }
}

/* Makes each connected account show the certificate that expires first among its connections, and
 * their oldest library. */
static void summarise_connections(struct conn_shared *shared)
{
    /* Connected accounts start at the highest values, because the next loop takes minimums. */
    for (uint32_t i = 0; i < shared->accounts.count; i++) {
        struct account *account = &shared->accounts.table[i];
        bool connected = account->connections > 0;
        account->release = connected ? UINT32_MAX : 0;
        if (connected)
            account->principal.not_after_s = UINT64_MAX;
    }

    QUEUE_FOREACH (link, &shared->lru) {
        const struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        struct account *account = conn->account;
        if (!conn->admitted)
            continue;
        if (conn->peer.not_after_s <= account->principal.not_after_s)
            account->principal = conn->peer;
        account->release = (uint32_t)kho_min(account->release, conn->release);
    }
}

enum frame_result handle_principals(struct conn *conn, const struct wire_header *header,
                                    const uint8_t *body, uint32_t len)
{
    struct conn_shared *shared = conn->shared;
    const struct crypto *crypto = server_of(conn)->options->crypto;
    (void)body;
    if (len != 0)
        return FRAME_MALFORMED;

    /* The node lists its own certificate first. */
    if (crypto != NULL)
        principal_write(conn, header->request, &(struct account){.principal = crypto->self});

    summarise_connections(shared);
    overload_advance(server_of(conn));
    for (uint32_t i = 0; i < shared->accounts.count; i++) {
        const struct account *account = &shared->accounts.table[i];
        /* A refused client with a node's certificate must not be mistaken for that node. */
        if (is_listed(account, shared->now.mono_ns) && account->principal.role != KHO_ROLE_NODE)
            principal_write(conn, header->request, account);
        overloads_write(conn, header->request, account);
    }

    removed_auditors_write(conn, header->request);
    conn_frame_end(conn, 0, 0); /* the sender itself is always listed, so a frame is open */
    return FRAME_DONE;
}
