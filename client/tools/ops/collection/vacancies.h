/* vacancies.h: moves the stored notes on renames (cluster/names.h) into the map, where every
 * client, backup and mirror sees them. */
#ifndef KHO_CLIENT_TOOLS_OPS_COLLECTION_VACANCIES_H
#define KHO_CLIENT_TOOLS_OPS_COLLECTION_VACANCIES_H

#include "client/tools/ops/cluster/connection.h"

/* Gives each noted name a row, unless the map knows it. It warns of each name that two families
 * have had, as far as the notes, the trash and the ledgers' names show. Returns 0 or an error
 * of the cluster, and may be repeated. It needs an admin. */
int vacancies_adopt(struct connection *connection, const struct ops_observer *observer,
                    struct ops_error *error);

#endif
