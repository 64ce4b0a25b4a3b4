/* uv_etcd.h: carries out the provider's ops (provider.h) with etcd, over libcurl's multi interface
 * on the client's loop. */
#ifndef KHO_CLIENT_UV_ETCD_H
#define KHO_CLIENT_UV_ETCD_H

#include <uv.h>

#include "client/base/etcd_op.h"
#include "client/io/os.h"

struct etcd;
typedef void (*etcd_report_fn)(void *owner, struct provider_op *op,
                               const struct provider_report *report);

/* Reads options->etcd and what goes with it; all is copied. Nothing touches the loop before the
 * first op. 0; -EINVAL: address_parse_etcd() rejects an endpoint; -ENOMEM. */
int etcd_create(uv_loop_t *loop, const struct kho_options *options, etcd_report_fn report,
                void *owner, struct etcd **ret_etcd);
/* Carries an op out. Reports come later, but where memory is out: then within the call. */
void etcd_start(struct etcd *etcd, struct provider_op *op);
/* Appends the members whose latest request failed to the `count` entries of `errors`, as far as
 * `capacity` allows. Returns the new count, which includes the entries that did not fit. */
size_t etcd_peer_errors(const struct etcd *etcd, struct kho_peer_error *errors, size_t capacity,
                        size_t count);
/* Drops what is under way, without a report, and frees it all once the loop knows nothing of it any
 * more; then `closed` runs, possibly within the call. */
void etcd_close(struct etcd *etcd, void (*closed)(void *owner));

#endif
