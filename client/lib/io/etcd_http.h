/* etcd_http.h: performs the core's etcd ops (etcd_op.h) with libcurl's multi interface on the
 * client's loop. */
#ifndef KHO_CLIENT_LIB_IO_ETCD_HTTP_H
#define KHO_CLIENT_LIB_IO_ETCD_HTTP_H

#include <uv.h>

#include <internal/api/client.h>

#include "client/lib/base/etcd_op.h"
#include "client/lib/base/options.h"
#include "client/lib/io/os.h"

struct etcd;
typedef void (*etcd_report_fn)(void *owner, struct etcd_op *op,
                               const struct etcd_op_report *report);

/* Creates an etcd client from the etcd options, which it copies. It does not use the loop before
 * the first op. Returns 0, -ENOMEM, KHO_ENOLIBCURL, or -EINVAL if the list of endpoints is
 * invalid. */
int etcd_create(uv_loop_t *loop, const struct client_options *options, etcd_report_fn report,
                void *owner, struct etcd **ret_etcd);
/* Starts an op. The `report` callback runs later, or during this call if memory runs out. */
void etcd_start(struct etcd *etcd, struct etcd_op *op);
/* Implements kho_etcd_check(). The first argument of `cb` is the owner. */
int etcd_check(struct etcd *etcd, kho_done_cb cb, void *arg);
/* Appends one entry to `errors` for each etcd member whose latest request failed. The array already
 * has `count` entries, and has room for `capacity` in total. Returns the new count, which includes
 * the entries that did not fit. */
size_t etcd_peer_errors(const struct etcd *etcd, struct kho_peer_error *errors, size_t capacity,
                        size_t count);
/* Abandons the ops in flight without reporting them. Once the loop has released all handles, this
 * frees `etcd` and runs `closed`, possibly before etcd_close() returns. */
void etcd_close(struct etcd *etcd, void (*closed)(void *owner));

#endif
