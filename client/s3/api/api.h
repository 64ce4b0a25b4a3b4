/* api.h: S3's operations. The server calls these functions from many threads at once.
 *
 * For each authenticated request, it calls api_begin(), reads the body, and calls api_finish().
 * Once a step has failed, the later ones are skipped. */
#ifndef KHO_CLIENT_S3_API_API_H
#define KHO_CLIENT_S3_API_API_H

#include <stdio.h>

#include <kho/blocking.h>

#include "client/ops/cluster/target.h"
#include "client/s3/protocol/request.h"

struct api;

/* The members are borrowed until api_destroy(). */
struct api_options {
    struct kho_blocking *client;
    const struct target *target; /* the same cluster, for the calls that `client` lacks */
    const char *table_dir; /* the directory of the key tables; NULL for the default, on tmpfs */
};

/* Returns 0, or a negative status with `error` filled in. */
int api_create(const struct api_options *options, struct api **ret_api, struct ops_error *error);
/* No request may be in progress. */
void api_destroy(struct api *api);

/* Checks the request's headers, and chooses where its body goes (protocol/body.h). It may call
 * s3_fail(), but must not respond otherwise, or make a change visible. */
void api_begin(struct api *api, struct s3_request *request);
/* Performs the operation, and responds. The whole body has arrived, and has been verified. */
void api_finish(struct api *api, struct s3_request *request);

/* Appends metrics in Prometheus's text format. They must not contain keys. */
void api_write_metrics(struct api *api, FILE *out);

#endif
