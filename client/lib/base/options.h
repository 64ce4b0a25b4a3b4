/* options.h: a client's options after parsing. <kho/options.h> describes each of them.
 *
 * A number that is 0 selects its default, and so does a NULL pointer. The client copies what it
 * needs when it is created, so the strings are borrowed only until then. */
#ifndef KHO_CLIENT_LIB_BASE_OPTIONS_H
#define KHO_CLIENT_LIB_BASE_OPTIONS_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/api/client.h>
#include <internal/api/lane.h>
#include <internal/proto/crypto.h>

struct certs;

#define CLIENT_DEADLINE_MS    10000u
#define CLIENT_UNAVAILABLE_MS 2000u
#define CLIENT_HEDGE_MS       50u
#define CLIENT_BYTES_MAX      (64u << 20)

struct client_options {
    const char *cluster;
    const uint8_t *cluster_id; /* 16 bytes */
    uint32_t deadline_ms;
    uint32_t unavailable_after_ms;
    bool needs_all_nodes;  /* private: see kho_options_need_all_nodes() */
    bool is_tool;          /* private: see kho_options_set_tool() */
    uint32_t hedge_ms;     /* UINT32_MAX means "off" */
    uint32_t compress_min; /* UINT32_MAX means "off" */
    uint64_t inflight_bytes_max;
    uint64_t retained_bytes_max;
    uint64_t scan_bytes_max; /* private: it lowers the default memory of a scan or a feed */
    uint32_t linger_ms;
    uint64_t bulk_rate;                      /* UINT64_MAX means "unlimited" */
    uint32_t copy_into_live, refuse_objects; /* UINT32_MAX means "off" */
    struct kho_lane lane;
    const char *zone;
    const char *relay;         /* for a completion queue */
    bool polling;              /* likewise */
    const struct certs *certs; /* for the driver; NULL if the client has no certificate */
    /* The client's keys, or NULL. They are borrowed until client_set_crypto() replaces them. */
    const struct crypto *crypto;
    const char *purpose, *actor;
    const char *etcd;
    const char *etcd_user, *etcd_password;
    const char *etcd_ca, *etcd_cert, *etcd_key;
    struct kho_heap heap;
    /* The driver's source of up to 256 unpredictable bytes, for generated keys and ids. A
     * simulation leaves it NULL, so that keys and ids derive from the client's seed. */
    void (*entropy)(void *to, size_t len);
};

#endif
