/* names.h: the family to which a collection's name belongs (R14.13).
 *
 * A name stays in its family (base/family.h), unless an admin calls kho_names_forget(). A change
 * that would need too many rows fails with -EXFULL. The *main name* is that of the original, and
 * moves with its renames. libkho applies these rules whenever it edits a map, and the tools use the
 * same functions to predict and explain a refusal. Those that read a map cannot fail. */
#ifndef KHO_INTERNAL_API_NAMES_H
#define KHO_INTERNAL_API_NAMES_H

#include <internal/api/admin.h>
#include <internal/base/name_rows.h>

/* The member `renamed` in the row of a *forgotten* name. That name counts as unused, and its row
 * has the data set of the next collection, because the name's default may be an old family's. */
#define NAME_FORGOTTEN UINT32_MAX

/* Returns true if `dataset` was chosen for a forgotten name with the default data set `derived`. */
static inline bool name_dataset_is_reissued(uint64_t dataset, uint64_t derived)
{
    return dataset != derived && (uint32_t)dataset == (uint32_t)derived;
}

struct name_owner {
    struct name_row row; /* for an unused name, its `dataset` is what a new collection would get */
    bool is_known;       /* the map shows that the name, or its pattern, has been used */
    bool in_use;         /* a collection outside the trash has it */
    /* Whichever relative gets the name continues its data set. That is not so for a former main
     * name, nor for the name of a copy whose original is in use. */
    bool is_vacant;
};
KHO_API struct name_owner kho_map_name(const struct kho_map *map, const char *name);
/* Does the same for the name_hash() of a name, whose pattern does not count. */
KHO_API struct name_owner kho_map_hashed_name(const struct kho_map *map, uint64_t hash);

/* How a collection comes to ask for a name. An admin's own choice has none of these flags. */
enum name_reason {
    NAME_ARRIVES = 1, /* a restore or a mirror brings it under the name that it has elsewhere */
    NAME_FOLLOWS = 2, /* it is a mirror's copy, whose source decides what a free name means */
    /* It is being filled, and may join a namesake even if it has been renamed elsewhere. */
    NAME_PLANNED = 4
};
enum name_verdict {
    NAME_REFUSED,
    NAME_FREE,    /* the name joins the collection's family */
    NAME_RELATED, /* it is in that family already */
    /* Two sites have each created an original under the name. If the collection gets it, this
     * site's family becomes part of the other. No map shows whether that family is empty, so the
     * tool must check that, or have the admin's word that both are about the same people. */
    NAME_NAMESAKE
};
/* Decides whether a collection of this data set may get the name. `reasons` has flags of enum
 * name_reason. */
KHO_API enum name_verdict kho_map_judge_name(const struct kho_map *map, const char *name,
                                             uint64_t dataset, unsigned reasons);

/* Returns false if a collection of this data set that gets the name would fail with -EXFULL. */
KHO_API bool kho_map_has_room_for(const struct kho_map *map, const char *name, uint64_t dataset);

/* Returns true if the map has a row with this role for the data set's line. */
KHO_API bool kho_map_has_role(const struct kho_map *map, uint64_t dataset, enum name_role role);

typedef void (*kho_name_row_cb)(struct name_row row, bool in_use, void *arg);
/* Visits each name that the map knows in the data set's family, or in all if that is 0, as another
 * cluster would store it. That includes released holds. A name may be visited several times. */
KHO_API void kho_map_names(const struct kho_map *map, uint64_t dataset, kho_name_row_cb cb,
                           void *arg);
/* Returns true if kho_names_adopt() would add a row with this hash to the map, room permitting. */
KHO_API bool kho_map_lacks_name(const struct kho_map *map, uint64_t hash);

/* Adds as many of the rows as fit, except for the names that the map knows. `rows` is borrowed
 * until the callback. The call can fail like kho_collection_drop. */
KHO_API int kho_names_adopt(struct kho *client, const struct name_row *rows, size_t count,
                            uint32_t deadline_ms, kho_done_cb cb, void *arg);

/* Returns how many rows kho_names_forget() would remove. */
KHO_API size_t kho_map_count_outdated(const struct kho_map *map, uint32_t until_s);
/* Removes the rows that were added up to `until_s`, except for the present and former main names of
 * the families in the map. A name also stays if a new collection would join an old family through
 * it, as through a family's first name.
 *
 * If `name` is not NULL, the call instead forgets that one name, whatever it has been. It fails
 * with KHO_ECOLLECTIONEXISTS if a collection has it. The call can fail like kho_collection_drop. */
KHO_API int kho_names_forget(struct kho *client, const char *name, uint32_t until_s,
                             uint32_t deadline_ms, kho_done_cb cb, void *arg);

#endif
