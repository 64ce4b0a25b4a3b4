/* node.c: what the next release (next.h) writes into files and responses. */
#include "node/rpc/request.h"
#include "node/server/admin/handle_principals.h"
#include "node/server/data/handle_read.h"
#include "node/server/data/handle_write.h"
#include "node/store/state/state.h"
#include "tests/system/upgrade/next/next.h"

__typeof__(state_map_adopt) __real_state_map_adopt, __wrap_state_map_adopt;
__typeof__(manifest_encode) __real_manifest_encode, __wrap_manifest_encode;
__typeof__(manifest_decode) __real_manifest_decode, __wrap_manifest_decode;
__typeof__(manifest_key_id) __real_manifest_key_id, __wrap_manifest_key_id;
__typeof__(handle_principals) __real_handle_principals, __wrap_handle_principals;
__typeof__(handle_write) __real_handle_write, __wrap_handle_write;
__typeof__(handle_read) __real_handle_read, __wrap_handle_read;

/* --- A manifest that an older node would take for damaged ------------------------------------- */

static _Thread_local bool formats_on; /* the shard's durable map has NEXT_FORMATS */

void __wrap_state_map_adopt(struct store_state *shared, const struct map *map)
{
    formats_on = feature_is_on(&map->additions, NEXT_FORMATS);
    __real_state_map_adopt(shared, map);
}

void __wrap_manifest_encode(const struct manifest *manifest, uint8_t *to)
{
    __real_manifest_encode(manifest, to);
    if (formats_on)
        to[0] = 'K';
}

/* Converts a manifest to the old format, in the buffer into which it was read. */
static const uint8_t *converted(const uint8_t *from, size_t length)
{
    if (length > 0 && from[0] == 'K')
        *(uint8_t *)from = 'k';
    return from;
}

int __wrap_manifest_decode(struct manifest *manifest, const uint8_t *from, size_t length)
{
    return __real_manifest_decode(manifest, converted(from, length), length);
}

int __wrap_manifest_key_id(const uint8_t *from, size_t length, struct kho_id *ret_id)
{
    return __real_manifest_key_id(converted(from, length), length, ret_id);
}

/* --- Requests --------------------------------------------------------------------------------- */

/* Adds the monitor "next-request" for the new form of the request, and else an unknown role. */
enum frame_result __wrap_handle_principals(struct conn *conn, const struct wire_header *header,
                                           const uint8_t *body, uint32_t len)
{
    bool is_new = conn->feature_level >= NEXT_FORMATS && len == sizeof NEXT_REQUEST;
    const struct wire_principal entry = {.name = "next-request",
                                         .role = is_new ? KHO_ROLE_MONITOR : KHO_ROLES};
    uint8_t *to =
        conn_frame_reserve(conn, conn, WIRE_PRINCIPALS, header->request, 0, WIRE_PRINCIPAL_ENTRY);
    if (to == NULL)
        return FRAME_DONE;
    wire_principal_encode(&entry, to);
    conn_frame_added(conn, WIRE_PRINCIPAL_ENTRY, 1);
    return __real_handle_principals(conn, header, body, is_new ? 0 : len);
}

/* Responds with the new error, and returns true, if the request has the key "next-error". */
static bool refused(struct conn *conn, const struct wire_header *header, const uint8_t *body,
                    uint32_t len)
{
    if (memmem(body, len, "next-error", strlen("next-error")) == NULL)
        return false;
    request_send_status(conn, header->type, header->request, NEXT_ERROR);
    return true;
}

enum frame_result __wrap_handle_write(struct conn *conn, const struct wire_header *header,
                                      const uint8_t *body, uint32_t len)
{
    return refused(conn, header, body, len) ? FRAME_DONE
                                            : __real_handle_write(conn, header, body, len);
}

enum frame_result __wrap_handle_read(struct conn *conn, const struct wire_header *header,
                                     const uint8_t *body, uint32_t len)
{
    return refused(conn, header, body, len) ? FRAME_DONE
                                            : __real_handle_read(conn, header, body, len);
}
