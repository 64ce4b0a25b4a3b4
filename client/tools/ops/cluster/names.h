/* names.h: checks that a name stays in its family, and carries names between clusters (R14.13).
 * internal/api/names.h has the rules.
 *
 * The caller has called connection_refresh(). Each function returns 0, or a negative status with
 * `error` filled in, and may replace the client's map. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_NAMES_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_NAMES_H

#include <internal/api/names.h>

#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/identity/identity.h"

/* Fails with OPS_EUSAGE if an admin may not give the name to a collection of this data set.
 * `subject` names that collection in the message. */
int names_check(struct connection *connection, const char *name, uint64_t dataset,
                const char *subject, struct ops_error *error);
/* Describes why only a copy may get the name, and returns -ENOTUNIQ. */
int names_refuse_creation(const struct connection *connection, const char *name,
                          const struct name_owner *owner, struct ops_error *error);
/* Finds the collection that has the name. Otherwise it takes one of the name's family, preferably
 * the original, and one in use. Returns false if the map has none. */
bool names_find_relative(const struct kho_map *map, const char *name,
                         struct kho_map_collection *ret_relative);
/* Chooses the data set of a new collection. That is 0 unless it is to be a copy of `original`,
 * which is NULL or any name of a family. Fails with -ENOTUNIQ if only a copy may get the name, with
 * KHO_ENOCOLLECTION, or like names_check(). */
int names_choose_dataset(struct connection *connection, const char *name, const char *original,
                         uint64_t *ret_dataset, struct ops_error *error);
/* Tells the observer if erasures under the name are refused, because an original is in use. */
void names_note_copy(const struct connection *connection, const char *name,
                     const struct ops_observer *observer);

/* Returns the size of all that the cluster has of the data set's family, with its trash, its holds
 * and its ledgers. It cannot fail. */
struct collection_size names_measure_family(struct connection *connection, uint64_t dataset);

struct name_list {
    struct name_row *rows; /* the caller frees them */
    size_t count;
    uint64_t arriving;
};
/* Returns the rows that kho_map_names() visits, but not the name that the data set `arriving` has
 * in use. That may be 0. */
struct name_list names_list(const struct kho_map *map, uint64_t dataset, uint64_t arriving);

/* Returns the data sets that have the erasures of `dataset` today: that one, and those whose
 * families it has joined. There are none if the cluster does not know its family. */
struct datasets names_follow_dataset(const struct connection *connection, uint64_t dataset);

/* Adds the rows that the map lacks. It needs an admin. It fails with -EXFULL if only some fit. That
 * must not stop a restore or a mirror, but it makes them incomplete. */
int names_adopt(struct connection *connection, const struct name_row *rows, size_t count,
                struct ops_error *error);
/* Removes rows like kho_names_forget(). It needs an admin. */
int names_forget(struct connection *connection, const char *name, uint32_t until_s,
                 struct ops_error *error);
/* Adopts the names that the data set's family has in another cluster's encoded map, or all names if
 * `dataset` is 0. With `arrives`, it omits the name that a collection is about to bring itself. */
int names_carry(struct connection *connection, const void *map, size_t len, uint64_t dataset,
                bool arrives, struct ops_error *error);

/* kho.health can have a *vacancy*: a stored note on the data set that a rename has taken from a
 * name. No rename writes one. This finds its data set, or else 0. It needs an admin. */
int names_find_vacancy(struct connection *connection, const char *name, uint64_t *ret_dataset,
                       struct ops_error *error);

#endif
