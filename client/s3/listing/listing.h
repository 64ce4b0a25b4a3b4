/* listing.h: lists a bucket's keys in order. Each key in the range, present or absent, is as a get
 * would have found it at some moment of the request. A listing is not a snapshot.
 *
 * The functions may be called from many threads at once. `tables` comes from key_tables_create().
 * Of `bucket`, they use the name and the setting `objects`. */
#ifndef KHO_CLIENT_S3_LISTING_LISTING_H
#define KHO_CLIENT_S3_LISTING_LISTING_H

#include "client/s3/listing/key_tables.h"
#include "client/s3/protocol/request.h"

enum listing_kind {
    LISTING_OBJECTS,    /* ListObjects */
    LISTING_OBJECTS_V2, /* ListObjectsV2 */
    LISTING_VERSIONS    /* ListObjectVersions, in which each key has the one version "null" */
};

/* Responds to a request for a listing. It ignores the parameters that this kind does not have.
 * Returns false after s3_fail(). */
bool listing_respond(struct key_tables *tables, const struct kho_collection_info *bucket,
                     enum listing_kind kind, struct s3_request *request);

#endif
